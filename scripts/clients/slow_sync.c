/* Makes each sync of a file 80 ms slower. troubles.mjs loads this into one node, with LD_PRELOAD. */
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    usleep(80000);
    return syscall(SYS_fdatasync, file);
}
