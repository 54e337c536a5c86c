/* This LD_PRELOAD library injects clock jumps, disk errors, fsync delays and power cuts.

   It records the process's changes to files below CAMPAIGN_SHIM_DIRECTORY until they are synced.
   Writes and truncations need an fsync or fdatasync of the file. Created, renamed and removed names
   need an fsync of the directory. That is the minimum that POSIX guarantees. A power cut undoes
   some or all of the recorded changes, sector by sector, and immediately kills the process.

   It can also fail the n-th operation on those files, or send a signal just before it. A delayed
   sync can be ended by a kill or a power cut.

   The file CAMPAIGN_SHIM_CONTROL is shared memory: the test writes settings to it, and the library
   writes counters. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECTOR 512
#define POLL_US 2000
#define REAL(name) ((__typeof__(&name))real(#name))

enum policy { DROP_ALL, KEEP_PREFIX, KEEP_SCATTERED };

/* The values must match Crash in tests/e2e/faults/shim.py. */
enum crash { KILL = 1, POWER_CUT = 2 };

/* The bits must match Calls in tests/e2e/faults/shim.py. */
enum call { READS = 1, WRITES = 2, SYNCS = 4, METADATA = 8 };

/* The field order must match _FIELDS in tests/e2e/faults/shim.py. */
struct control {
    int64_t clock_offset_ns;
    int64_t sync_delay_us;
    int64_t sync_error;
    int64_t write_error;
    int64_t cut_after; /* operations on files until the cut; 0 is never */
    int64_t cut_policy;
    int64_t cut_seed;
    int64_t journal;   /* 0: nothing is recorded, and a cut only kills */
    int64_t sync_lies; /* fsync reports success without syncing */
    int64_t operations;
    int64_t cuts;
    int64_t dropped;
    int64_t torn;
    int64_t kept;
    int64_t names_dropped;
    int64_t fail_calls; /* the kinds of calls that are counted and can fail */
    int64_t fail_first; /* the calls with these numbers fail, counted from 1 */
    int64_t fail_last;
    int64_t fail_error;
    int64_t fail_signal;
    int64_t calls;
    int64_t crash_in_sync; /* how a delayed sync ends the process; 0 is not at all */
    int64_t crashes_in_sync;
};

struct file {
    dev_t device;
    ino_t inode;
    int fd; /* never closed: closing would release the process's own locks on the file */
    struct file *next;
};

enum kind { WRITE, TRUNCATE, CREATE, RENAME, UNLINK };

struct change {
    enum kind kind;
    struct file *file;
    off_t offset, size_before;
    size_t length, length_before;
    unsigned char *data, *before;
    char *path, *other;
    char *kept; /* another link to the file that has lost its name, if any */
    struct change *next, *previous;
};

static struct control none, *control = &none;
static char directory[4096];
static size_t directory_length;
static struct file *files;
static struct change *oldest, *newest;
static uint64_t random_state;
static int trash;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static void *real(const char *name) { return dlsym(RTLD_NEXT, name); }

__attribute__((constructor)) static void set_up(void) {
    const char *path = getenv("CAMPAIGN_SHIM_CONTROL"), *below = getenv("CAMPAIGN_SHIM_DIRECTORY");
    if (!path || !below || strlen(below) >= sizeof directory) return;
    int fd = REAL(open)(path, O_RDWR | O_CLOEXEC);
    if (fd < 0) return;
    void *shared = mmap(NULL, sizeof none, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    REAL(close)(fd);
    if (shared == MAP_FAILED) return;
    strcpy(directory, below);
    directory_length = strlen(below);
    control = shared;
}

/* Identifying files */

static int path_of(int fd, char *path, size_t size) {
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, size - 1);
    if (length < 0) return 0;
    path[length] = 0;
    return 1;
}

static int is_inside(const char *path, const char *parent) {
    size_t length = strlen(parent);
    return !strncmp(path, parent, length) && path[length] == '/';
}

static int is_below(const char *path) { return directory_length && is_inside(path, directory); }

static int is_ours(int fd) {
    struct stat about;
    char path[4096];
    if (!directory_length || fstat(fd, &about) || !S_ISREG(about.st_mode)) return 0;
    return path_of(fd, path, sizeof path) && is_below(path);
}

static int is_directory(int fd) {
    struct stat about;
    char path[4096];
    if (!directory_length || fstat(fd, &about) || !S_ISDIR(about.st_mode)) return 0;
    return path_of(fd, path, sizeof path) && (!strcmp(path, directory) || is_below(path));
}

static struct file *file_of(int fd) {
    struct stat about;
    char link[64];
    if (fstat(fd, &about)) return NULL;
    for (struct file *each = files; each; each = each->next)
        if (each->device == about.st_dev && each->inode == about.st_ino) return each;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    int again = REAL(open)(link, O_RDWR | O_CLOEXEC);
    if (again < 0) return NULL;
    struct file *file = calloc(1, sizeof *file);
    *file = (struct file){about.st_dev, about.st_ino, again, files};
    return files = file;
}

/* Recording unsynced changes */

static struct change *append(enum kind kind) {
    struct change *change = calloc(1, sizeof *change);
    change->kind = kind;
    change->previous = newest;
    if (newest) newest->next = change; else oldest = change;
    return newest = change;
}

static void forget(struct change *change) {
    if (change->previous) change->previous->next = change->next; else oldest = change->next;
    if (change->next) change->next->previous = change->previous; else newest = change->previous;
    if (change->kept) REAL(unlink)(change->kept);
    free(change->kept);
    free(change->data);
    free(change->before);
    free(change->path);
    free(change->other);
    free(change);
}

static void forget_file(struct file *file) {
    for (struct change *each = oldest, *next; each; each = next) {
        next = each->next;
        if (each->file && each->file == file) forget(each);
    }
}

static void forget_names(int fd) {
    char parent[4096];
    if (!path_of(fd, parent, sizeof parent)) return;
    for (struct change *each = oldest, *next; each; each = next) {
        next = each->next;
        if (!each->file && is_inside(each->other ? each->other : each->path, parent)) forget(each);
    }
}

static void record_data(enum kind kind, int fd, off_t offset, size_t length, const void *data) {
    struct stat about;
    struct file *file = control->journal ? file_of(fd) : NULL;
    if (!file || fstat(file->fd, &about)) return;
    struct change *change = append(kind);
    change->file = file;
    change->offset = offset;
    change->length = length;
    change->size_before = about.st_size;
    if (data) {
        change->data = malloc(length + 1);
        memcpy(change->data, data, length);
    }
    size_t reach = kind == WRITE ? length : (size_t)about.st_size;
    if (offset < about.st_size) {
        if ((off_t)(offset + reach) > about.st_size) reach = about.st_size - offset;
        change->before = malloc(reach + 1);
        ssize_t got = pread(file->fd, change->before, reach, offset);
        change->length_before = got > 0 ? (size_t)got : 0;
    }
}

/* Returns a new link to a file that is about to lose its name, or NULL. */
static char *keep(const char *path) {
    char kept[4200];
    snprintf(kept, sizeof kept, "%s.unlinked.%d.%d", directory, (int)getpid(), trash++);
    return control->journal && !link(path, kept) ? strdup(kept) : NULL;
}

static void record_name(enum kind kind, const char *path, const char *other, char *kept) {
    if (!control->journal) return;
    struct change *change = append(kind);
    change->path = strdup(path);
    change->other = other ? strdup(other) : NULL;
    change->kept = kept;
}

/* Undoing unsynced changes */

static uint64_t draw(void) {
    random_state ^= random_state << 13;
    random_state ^= random_state >> 7;
    random_state ^= random_state << 17;
    return random_state;
}

static void undo(struct change *change) {
    switch (change->kind) {
    case WRITE:
    case TRUNCATE:
        if (change->length_before &&
            REAL(pwrite)(change->file->fd, change->before, change->length_before, change->offset) < 0)
            abort();
        if (REAL(ftruncate)(change->file->fd, change->size_before)) abort();
        break;
    case CREATE: REAL(unlink)(change->path); break;
    case RENAME:
        REAL(rename)(change->other, change->path);
        if (change->kept) REAL(rename)(change->kept, change->other);
        break;
    case UNLINK: REAL(rename)(change->kept, change->path); break;
    }
}

static void redo_sectors(struct change *change) {
    size_t kept = 0, all = 0;
    for (size_t start = 0; start < change->length; all++) {
        size_t end = start + SECTOR - (change->offset + start) % SECTOR;
        if (end > change->length) end = change->length;
        if (draw() & 1) {
            if (REAL(pwrite)(change->file->fd, change->data + start, end - start,
                             change->offset + start) < 0)
                abort();
            kept++;
        }
        start = end;
    }
    if (!kept) control->dropped++;
    else if (kept == all) control->kept++;
    else control->torn++;
}

static void redo(struct change *change) {
    if (change->kind == TRUNCATE) {
        if (REAL(ftruncate)(change->file->fd, change->offset)) abort();
    } else if (REAL(pwrite)(change->file->fd, change->data, change->length, change->offset) < 0)
        abort();
    control->kept++;
}

/* Name changes survive in their original order; data survives in any order the policy allows. */
static void cut(void) {
    uint64_t names = 0, changes = 0, number = 0;
    random_state = (uint64_t)control->cut_seed * 2654435761u + 88172645463325252u;
    for (struct change *each = oldest; each; each = each->next)
        if (each->file) changes++; else names++;
    uint64_t names_kept = control->cut_policy == DROP_ALL ? 0 : draw() % (names + 1);
    uint64_t prefix = draw() % (changes + 1);
    control->names_dropped += names - names_kept;
    for (struct change *each = newest; each; each = each->previous) {
        if (each->file) undo(each);
        else if (--names >= names_kept) undo(each);
        else if (each->kept) REAL(unlink)(each->kept);
    }
    for (struct change *each = oldest; each; each = each->next) {
        if (!each->file) continue;
        int scattered = control->cut_policy == KEEP_SCATTERED;
        int in_order = control->cut_policy == KEEP_PREFIX;
        if (in_order && number < prefix) redo(each);
        else if ((scattered || (in_order && number == prefix)) && each->kind == WRITE)
            redo_sectors(each);
        else if (scattered && draw() & 1) redo(each);
        else control->dropped++;
        number++;
    }
    control->cuts++;
    kill(getpid(), SIGKILL);
    for (;;) pause();
}

/* Called with the lock held, before each operation on a tracked file. */
static void operation(void) {
    control->operations++;
    if (control->cut_after > 0 && --control->cut_after == 0) cut();
}

/* Counts a call. Returns whether it has to fail, and then sets errno. */
static int fails(enum call call) {
    if (!(control->fail_calls & call)) return 0;
    int64_t number = __atomic_add_fetch(&control->calls, 1, __ATOMIC_SEQ_CST);
    if (number < control->fail_first || number > control->fail_last) return 0;
    if (control->fail_signal) {
        kill(getpid(), control->fail_signal);
        return 0;
    }
    errno = control->fail_error;
    return 1;
}

static int open_fails(const char *path, int existed) {
    return is_below(path) && fails(existed ? READS : METADATA);
}

static int read_fails(int fd) {
    return (control->fail_calls & READS) && is_ours(fd) && fails(READS);
}

static int sync_fails(int fd) {
    char path[4096];
    if (!control->fail_calls || !path_of(fd, path, sizeof path)) return 0;
    return (is_below(path) || is_directory(fd)) && fails(SYNCS);
}

/* Intercepted libc functions */

ssize_t read(int fd, void *data, size_t length) {
    static __typeof__(&read) real_read;
    if (!real_read) real_read = REAL(read);
    return read_fails(fd) ? -1 : real_read(fd, data, length);
}

ssize_t pread64(int fd, void *data, size_t length, off64_t offset) {
    static __typeof__(&pread64) real_read;
    if (!real_read) real_read = REAL(pread64);
    return read_fails(fd) ? -1 : real_read(fd, data, length, offset);
}

int mkdir(const char *path, mode_t mode) {
    return is_below(path) && fails(METADATA) ? -1 : REAL(mkdir)(path, mode);
}

static int opened(int fd, int flags, int existed) {
    char path[4096];
    if (fd >= 0 && (flags & O_CREAT) && !existed && path_of(fd, path, sizeof path) && is_below(path)) {
        int saved = errno;
        pthread_mutex_lock(&lock);
        record_name(CREATE, path, NULL, NULL);
        operation();
        pthread_mutex_unlock(&lock);
        errno = saved;
    }
    return fd;
}

#define MODE(flags)                                                                               \
    mode_t mode = 0;                                                                              \
    if ((flags) & (O_CREAT | O_TMPFILE)) {                                                        \
        va_list rest;                                                                             \
        va_start(rest, flags);                                                                    \
        mode = va_arg(rest, mode_t);                                                              \
        va_end(rest);                                                                             \
    }

int open(const char *path, int flags, ...) {
    MODE(flags)
    int existed = (flags & O_CREAT) ? !access(path, F_OK) : 1;
    if (open_fails(path, existed)) return -1;
    return opened(REAL(open)(path, flags, mode), flags, existed);
}

int open64(const char *path, int flags, ...) {
    MODE(flags)
    int existed = (flags & O_CREAT) ? !access(path, F_OK) : 1;
    if (open_fails(path, existed)) return -1;
    return opened(REAL(open64)(path, flags, mode), flags, existed);
}

int openat(int at, const char *path, int flags, ...) {
    MODE(flags)
    int existed = (flags & O_CREAT) ? !faccessat(at, path, F_OK, 0) : 1;
    if (open_fails(path, existed)) return -1;
    return opened(REAL(openat)(at, path, flags, mode), flags, existed);
}

int openat64(int at, const char *path, int flags, ...) {
    MODE(flags)
    int existed = (flags & O_CREAT) ? !faccessat(at, path, F_OK, 0) : 1;
    if (open_fails(path, existed)) return -1;
    return opened(REAL(openat64)(at, path, flags, mode), flags, existed);
}

static ssize_t positioned(int fd, const void *data, size_t length, off_t offset) {
    if (!is_ours(fd)) return REAL(pwrite)(fd, data, length, offset);
    if (fails(WRITES)) return -1;
    if (control->write_error) {
        errno = control->write_error;
        return -1;
    }
    pthread_mutex_lock(&lock);
    operation();
    record_data(WRITE, fd, offset, length, data);
    ssize_t written = REAL(pwrite)(fd, data, length, offset);
    int saved = errno;
    pthread_mutex_unlock(&lock);
    errno = saved;
    return written;
}

ssize_t pwrite(int fd, const void *data, size_t length, off_t offset) {
    return positioned(fd, data, length, offset);
}

ssize_t pwrite64(int fd, const void *data, size_t length, off64_t offset) {
    return positioned(fd, data, length, offset);
}

ssize_t write(int fd, const void *data, size_t length) {
    if (!is_ours(fd)) return REAL(write)(fd, data, length);
    ssize_t written = positioned(fd, data, length, lseek(fd, 0, SEEK_CUR));
    if (written > 0) lseek(fd, written, SEEK_CUR);
    return written;
}

int ftruncate(int fd, off_t size) {
    if (!is_ours(fd)) return REAL(ftruncate)(fd, size);
    if (fails(METADATA)) return -1;
    pthread_mutex_lock(&lock);
    operation();
    record_data(TRUNCATE, fd, size, 0, NULL);
    int result = REAL(ftruncate)(fd, size);
    int saved = errno;
    pthread_mutex_unlock(&lock);
    errno = saved;
    return result;
}

int ftruncate64(int fd, off64_t size) { return ftruncate(fd, size); }

/* Acts like a kernel that fails to write dirty pages and then marks them clean. */
static void lose(struct file *file) {
    for (struct change *each = newest; each; each = each->previous)
        if (each->file && each->file == file) undo(each);
    forget_file(file);
}

static int64_t monotonic_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

/* The settings are polled, so that the test can release or crash a sync that already waits. */
static void delay_sync(void) {
    int64_t began = monotonic_us(), left;
    while ((left = began + control->sync_delay_us - monotonic_us()) > 0) {
        int64_t crash = control->crash_in_sync;
        if (crash) {
            pthread_mutex_lock(&lock);
            control->crashes_in_sync++;
            if (crash == POWER_CUT) cut();
            kill(getpid(), SIGKILL);
        }
        usleep(left < POLL_US ? left : POLL_US);
    }
}

static int synced(int fd, int (*sync)(int)) {
    int ours = is_ours(fd), names = !ours && is_directory(fd);
    int failure = sync_fails(fd) ? errno : 0;
    if (!ours && !names && !failure) return sync(fd);
    if (control->sync_delay_us) delay_sync();
    pthread_mutex_lock(&lock);
    operation();
    struct file *file = ours && control->journal ? file_of(fd) : NULL;
    int result = 0, saved = 0;
    if (failure || control->sync_error) {
        if (file) lose(file);
        saved = failure ? failure : control->sync_error;
        result = -1;
    } else if (!control->sync_lies) {
        result = sync(fd);
        saved = errno;
        if (!result && file) forget_file(file);
        if (!result && names) forget_names(fd);
    }
    pthread_mutex_unlock(&lock);
    errno = saved;
    return result;
}

int fsync(int fd) { return synced(fd, REAL(fsync)); }

int fdatasync(int fd) { return synced(fd, REAL(fdatasync)); }

int rename(const char *from, const char *to) {
    if (!is_below(from) || !is_below(to)) return REAL(rename)(from, to);
    if (fails(METADATA)) return -1;
    pthread_mutex_lock(&lock);
    operation();
    char *kept = keep(to);
    int result = REAL(rename)(from, to);
    int saved = errno;
    if (!result) record_name(RENAME, from, to, kept);
    pthread_mutex_unlock(&lock);
    errno = saved;
    return result;
}

int unlink(const char *path) {
    if (is_below(path) && !access(path, F_OK) && fails(METADATA)) return -1;
    if (!is_below(path) || !control->journal) return REAL(unlink)(path);
    pthread_mutex_lock(&lock);
    operation();
    char *kept = keep(path);
    int result = REAL(unlink)(path);
    int saved = errno;
    if (!result && kept) record_name(UNLINK, path, NULL, kept);
    pthread_mutex_unlock(&lock);
    errno = saved;
    return result;
}

int unlinkat(int at, const char *path, int flags) {
    return at == AT_FDCWD && !flags ? unlink(path) : REAL(unlinkat)(at, path, flags);
}

/* Only the wall clock moves, because setting a real clock does not affect CLOCK_MONOTONIC. */

static struct timespec shifted(struct timespec at) {
    int64_t nanoseconds = at.tv_nsec + control->clock_offset_ns % 1000000000;
    at.tv_sec += control->clock_offset_ns / 1000000000;
    if (nanoseconds < 0) at.tv_sec--, nanoseconds += 1000000000;
    if (nanoseconds >= 1000000000) at.tv_sec++, nanoseconds -= 1000000000;
    at.tv_nsec = nanoseconds;
    return at;
}

int clock_gettime(clockid_t clock, struct timespec *at) {
    static __typeof__(&clock_gettime) real_clock;
    if (!real_clock) real_clock = REAL(clock_gettime);
    int result = real_clock(clock, at);
    if (!result && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) *at = shifted(*at);
    return result;
}

int gettimeofday(struct timeval *restrict at, void *restrict zone) {
    struct timespec now;
    (void)zone;
    if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
    at->tv_sec = now.tv_sec;
    at->tv_usec = now.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *at) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
    if (at) *at = now.tv_sec;
    return now.tv_sec;
}
