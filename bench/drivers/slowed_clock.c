/*
 * Lets the clocks of a process run slower, by the rate in the file that SLOWED_CLOCK names. measure/slowed_clock.py loads this into
 * the nodes with LD_PRELOAD, and writes that file.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { FULL_RATE = 1024, NANOS_PER_SECOND = 1000000000, POLL_MS_MAX = 1000 };

/* At the real monotonic time `since`, the slowed clock showed `shown`. */
struct pace {
    int64_t since, shown, rate;
};

/* The writer fills the pace that is not in use, and then counts a change. */
static const volatile struct {
    int64_t changes;
    struct pace paces[2];
} *shared;

static int (*real_clock)(clockid_t, struct timespec *);
static int64_t wall_offset;

static int64_t real_nanos(clockid_t clock) {
    struct timespec time;
    real_clock(clock, &time);
    return time.tv_sec * NANOS_PER_SECOND + time.tv_nsec;
}

__attribute__((constructor)) static void map_file(void) {
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
    wall_offset = real_nanos(CLOCK_REALTIME) - real_nanos(CLOCK_MONOTONIC);
    const int file = open(getenv("SLOWED_CLOCK"), O_RDONLY);
    const void *mapped = mmap(NULL, sizeof *shared, PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) {
        perror("SLOWED_CLOCK");
        exit(1);
    }
    close(file);
    shared = mapped;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static _Thread_local int64_t latest;
    if (!shared || (clock != CLOCK_MONOTONIC && clock != CLOCK_REALTIME && clock != CLOCK_BOOTTIME)) {
        return (int)syscall(SYS_clock_gettime, clock, time);
    }
    int64_t changes, now;
    do {
        changes = shared->changes;
        const struct pace pace = shared->paces[changes % 2];
        now = pace.shown + (real_nanos(CLOCK_MONOTONIC) - pace.since) * pace.rate / FULL_RATE;
    } while (changes != shared->changes);
    latest = now > latest ? now : latest;
    now = latest + (clock == CLOCK_REALTIME ? wall_offset : 0);
    *time = (struct timespec){.tv_sec = now / NANOS_PER_SECOND, .tv_nsec = now % NANOS_PER_SECOND};
    return 0;
}

int epoll_wait(int epoll, struct epoll_event *events, int events_max, int timeout_ms) {
    if (timeout_ms > 0) {
        const int64_t longer = (int64_t)timeout_ms * FULL_RATE / shared->paces[shared->changes % 2].rate;
        timeout_ms = longer < POLL_MS_MAX ? (int)longer : POLL_MS_MAX;
    }
    return epoll_pwait(epoll, events, events_max, timeout_ms, NULL);
}
