/*
 * For LD_PRELOAD. Appends a line to /run/calls before each write to a disk and each ioctl that changes a device, such as
 * "write:1" or "load:2", and kills the process before the call that KILL_AT names.
 *
 * strace cannot do this: it counts the calls of each thread by themselves, and vg-tool starts a thread for each ioctl
 * that could wait at a gate.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/dm-ioctl.h>
#include <linux/ioctl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int calls;

__attribute__((constructor)) static void begin(void)
{
    /* The programs that vg-tool starts are not counted. */
    unsetenv("LD_PRELOAD");
    calls = open("/run/calls", O_WRONLY | O_CREAT | O_TRUNC | O_APPEND | O_CLOEXEC, 0600);
}

static void before(const char *kind, int number)
{
    const char *fatal = getenv("KILL_AT");
    char call[32];

    snprintf(call, sizeof call, "%s:%d", kind, number);
    dprintf(calls, "%s\n", call);
    if (fatal && !strcmp(fatal, call))
        kill(getpid(), SIGKILL);
}

/* Each kind has a count of its own. */
#define BEFORE(kind) do { static _Atomic int count; before(kind, ++count); } while (0)

int ioctl(int file, unsigned long request, struct dm_ioctl *header)
{
    switch (request) {
    case DM_DEV_CREATE: BEFORE("create"); break;
    case DM_DEV_REMOVE: BEFORE("remove"); break;
    case DM_DEV_RENAME: BEFORE("rename"); break;
    case DM_TABLE_LOAD: BEFORE("load"); break;
    case DM_TABLE_CLEAR: BEFORE("clear"); break;
    case DM_TARGET_MSG: BEFORE("message"); break;
    case DM_DEV_SUSPEND:
        if (header->flags & DM_SUSPEND_FLAG)
            BEFORE("suspend");
        else
            BEFORE("resume");
    }
    return syscall(SYS_ioctl, file, request, header);
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t at)
{
    BEFORE("write");
    return syscall(SYS_pwrite64, file, bytes, length, at);
}
