// Preloaded into a member: each sync takes 150 ms longer while the file `slow` exists in its working directory.
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
  if (access("slow", F_OK) == 0) usleep(150000);
  return syscall(SYS_fdatasync, file);
}
