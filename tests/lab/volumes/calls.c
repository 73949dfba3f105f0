/*
 * For LD_PRELOAD. Appends a line to /run/calls before each write to a disk and each ioctl that changes a device, such as
 * "write:1" or "load:2", and kills the process before the call that KILL_AT names.
 *
 * /run/reaching gets a line for each of these calls that can reach a mirror's leg, and the process stops before the one
 * with the number STOP_AT. A table with the text REFUSE_TABLE is not loaded.
 *
 * strace cannot do this: it counts the calls of each thread by themselves, and vg-tool starts a thread for each ioctl
 * that could wait at a gate.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/dm-ioctl.h>
#include <linux/ioctl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

__attribute__((constructor)) static void begin(void)
{
    /* The programs that vg-tool starts are not counted. */
    unsetenv("LD_PRELOAD");
    unlink("/run/calls");
    unlink("/run/reaching");
}

/* vg-tool's threads have none of its open files. */
static void note(const char *path, const char *line)
{
    int file = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);

    dprintf(file, "%s\n", line);
    close(file);
}

static void reaches_leg(const char *kind)
{
    static _Atomic int count;
    const char *stop = getenv("STOP_AT");

    note("/run/reaching", kind);
    if (++count == atoi(stop ? stop : "0"))
        raise(SIGSTOP);
}

static void before(const char *kind, int number, const char *uuid)
{
    const char *fatal = getenv("KILL_AT");
    char call[32];

    snprintf(call, sizeof call, "%s:%d", kind, number);
    note("/run/calls", call);
    if (!uuid || !strcmp(kind, "suspend") || strstr(uuid, "-real"))
        reaches_leg(kind);
    if (fatal && !strcmp(fatal, call))
        kill(getpid(), SIGKILL);
}

/* Each kind has a count of its own. */
#define BEFORE_ON(kind, uuid) do { static _Atomic int count; before(kind, ++count, uuid); } while (0)
#define BEFORE(kind) BEFORE_ON(kind, header->uuid)

int ioctl(int file, unsigned long request, struct dm_ioctl *header)
{
    /* vg-tool tries again to remove a device that another program has open. How often is chance, so it counts once. */
    static _Atomic int was_busy;
    const char *refused = getenv("REFUSE_TABLE");
    int result;

    if (request == DM_TABLE_LOAD && refused &&
        strstr((char *)header + header->data_start + sizeof(struct dm_target_spec), refused))
        return errno = EINVAL, -1;
    switch (request) {
    case DM_DEV_CREATE: BEFORE("create"); break;
    case DM_DEV_REMOVE:
        if (!was_busy)
            BEFORE("remove");
        result = syscall(SYS_ioctl, file, request, header);
        was_busy = result < 0 && errno == EBUSY;
        return result;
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
    BEFORE_ON("write", NULL);
    return syscall(SYS_pwrite64, file, bytes, length, at);
}
