// Preloaded into a node: adds the seconds in the file $CLOCK_SHIFT_FILE to its wall clock.

#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int shift_file = -1;

[[gnu::constructor]] static void open_shift_file(void) {
    shift_file = open(getenv("CLOCK_SHIFT_FILE"), O_RDONLY | O_CLOEXEC);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    char text[32] = {};
    if (result == 0 && clock == CLOCK_REALTIME && pread(shift_file, text, sizeof text - 1, 0) > 0) {
        time->tv_sec += atol(text);
    }
    return result;
}
