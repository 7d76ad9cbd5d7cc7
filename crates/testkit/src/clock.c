// Preloaded by clock.rs: adds the seconds in the file $TESTKIT_CLOCK to the wall clock.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *offset = MAP_FAILED;
static int (*next)(clockid_t, struct timespec *);

__attribute__((constructor)) static void init(void) {
    next = dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("TESTKIT_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    offset = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    // Another library's constructor may run before ours.
    int result = next ? next(clock, time) : syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && offset != MAP_FAILED && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) time->tv_sec += *offset;
    return result;
}
