/*
 * Stops the monotonic clock of a thread while it works. budget.py loads this into the node that it counts, with LD_PRELOAD.
 *
 * The clock catches up each time that the thread has polled its sockets, so timers and timeouts work as usual. A thread that never
 * polls has the real clock.
 */
#define _GNU_SOURCE
#include <stdbool.h>
#include <stddef.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static _Thread_local bool has_polled;
static _Thread_local struct timespec polled_at;

int epoll_wait(int epoll, struct epoll_event *events, int events_max, int timeout_ms) {
    const int ready = epoll_pwait(epoll, events, events_max, timeout_ms, NULL);
    has_polled = syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &polled_at) == 0;
    return ready;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (clock != CLOCK_MONOTONIC || !has_polled) {
        return (int)syscall(SYS_clock_gettime, clock, time);
    }
    *time = polled_at;
    return 0;
}
