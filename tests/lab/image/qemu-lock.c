/*
 * For LD_PRELOAD. With OVMF in a guest of the emulated Xen, QEMU 7.2 raises an interrupt without its global lock, and
 * ends with "tcg_handle_interrupt: assertion failed". This takes the lock for it.
 */
#include <dlfcn.h>
#include <stdbool.h>

bool qemu_mutex_iothread_locked(void);
void qemu_mutex_lock_iothread_impl(const char *file, int line);
void qemu_mutex_unlock_iothread(void);

void tcg_handle_interrupt(void *cpu, int mask)
{
    static void (*original)(void *, int);
    bool was_locked = qemu_mutex_iothread_locked();

    if (!was_locked)
        qemu_mutex_lock_iothread_impl(__FILE__, __LINE__);
    if (!original)
        original = dlsym(dlopen("/usr/lib/x86_64-linux-gnu/qemu/accel-tcg-x86_64.so", RTLD_LAZY), __func__);
    original(cpu, mask);
    if (!was_locked)
        qemu_mutex_unlock_iothread();
}
