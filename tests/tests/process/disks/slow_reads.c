/* Preloaded into a node, it delays each read of more than half a MiB. */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread(int file, void *into, size_t bytes, off_t offset) {
    if (bytes > 512 << 10) sleep(2);
    return syscall(SYS_pread64, file, into, bytes, offset);
}
