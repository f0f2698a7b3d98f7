package crash

import (
	"os/exec"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// startTrappingSync starts cmd under a seccomp filter that turns sync(2) and syncfs(2), in it and
// its descendants, into calls of onSync. If the kernel refuses the filter, cmd starts without it.
func startTrappingSync(cmd *exec.Cmd, onSync func()) (trapping bool, err error) {
	started := make(chan struct{})
	go func() {
		defer close(started)
		// A filter applies to one thread and its children. The thread is never unlocked, so it
		// is not used again after this goroutine.
		runtime.LockOSThread()
		var listener int
		listener, trapping = installSyncFilter()
		if trapping {
			go serveSyncs(listener, onSync)
		}
		err = cmd.Start()
	}()
	<-started
	return trapping, err
}

func installSyncFilter() (listener int, ok bool) {
	arch, ok := map[string]uint32{
		"amd64": unix.AUDIT_ARCH_X86_64, "arm64": unix.AUDIT_ARCH_AARCH64,
	}[runtime.GOARCH]
	if !ok {
		return 0, false
	}
	const (
		load             = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		ifEqual          = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		numberAt, archAt = 0, 4 // in struct seccomp_data
	)
	filter := []unix.SockFilter{
		{Code: load, K: archAt},
		{Code: ifEqual, K: arch, Jf: 3},
		{Code: load, K: numberAt},
		{Code: ifEqual, K: unix.SYS_SYNC, Jt: 2},
		{Code: ifEqual, K: unix.SYS_SYNCFS, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	for range 2 {
		fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
			unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&program)))
		if errno != unix.EACCES {
			return int(fd), errno == 0
		}
		unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) // required without CAP_SYS_ADMIN
	}
	return 0, false
}

// serveSyncs responds to trapped calls until no process uses the filter.
func serveSyncs(listener int, onSync func()) {
	defer unix.Close(listener)
	ioctl := func(request uintptr, arg unsafe.Pointer) bool {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), request, uintptr(arg))
		return errno == 0
	}
	for {
		fds := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(fds, -1); err == unix.EINTR {
			continue
		} else if err != nil || fds[0].Revents&unix.POLLIN == 0 {
			return
		}
		// struct seccomp_notif and struct seccomp_notif_resp both begin with the call's ID. The
		// rest of the response is zero, which means success.
		var call [10]uint64
		if ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)) {
			onSync()
			ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&[3]uint64{call[0]}))
		}
	}
}
