// Preloaded into a member: syncs hang while the file `hang` exists in its working directory.
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
  while (access("hang", F_OK) == 0) usleep(20000);
  return syscall(SYS_fdatasync, file);
}
