package crash

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// killSurvivors kills the processes that were started by the command that had the process ID leader
// and ran in dir. It waits for them to release their files and ports, and reports whether there
// were any.
func killSurvivors(leader int, dir string) (found bool) {
	for deadline := time.Now().Add(5 * time.Second); time.Now().Before(deadline); {
		pids := survivors(leader, dir)
		if len(pids) == 0 {
			break
		}
		found = true
		for _, pid := range pids {
			syscall.Kill(pid, syscall.SIGKILL)
		}
		time.Sleep(time.Millisecond)
	}
	syscall.Kill(-leader, syscall.SIGKILL) // in case /proc is not mounted
	return found
}

func survivors(leader int, dir string) (pids []int) {
	proc, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer proc.Close()
	names, _ := proc.Readdirnames(-1)

	// This runs after every check, so skip the processes that are older than the command, unless
	// process IDs have wrapped around.
	newest := newestPID()
	for _, name := range names {
		pid, err := strconv.Atoi(name)
		mayBeNewer := newest < leader || (leader < pid && pid <= newest)
		if err == nil && mayBeNewer && startedBy("/proc/"+name, leader, dir) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// newestPID returns the most recently assigned process ID, which is the last field of
// /proc/loadavg, or 0 if it cannot be read.
func newestPID() int {
	loadavg, _ := os.ReadFile("/proc/loadavg")
	field := loadavg[bytes.LastIndexByte(loadavg, ' ')+1:]
	pid, _ := strconv.Atoi(string(bytes.TrimSpace(field)))
	return pid
}

// startedBy reports whether the process with the directory proc is running and belongs to the
// command. A daemon has left the session, but still has the command's environment or, if it has
// overwritten that with a process title, its working directory.
func startedBy(proc string, leader int, dir string) bool {
	deadline := time.Now().Add(2 * time.Second)
	for {
		belongs, sure := examine(proc, leader, dir)
		if sure || time.Now().After(deadline) {
			return belongs
		}
		time.Sleep(100 * time.Microsecond)
	}
}

// examine is one attempt of startedBy. It is not sure if the process is in execve, which makes its
// environment read as empty or cut short. The fields are those of proc_pid_stat(5), from the third.
func examine(proc string, leader int, dir string) (belongs, sure bool) {
	stat, _ := os.ReadFile(proc + "/stat")
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	const (
		state    = 0
		session  = 3
		terminal = 4
		threads  = 17
		code     = 23
		envStart = 47
		envEnd   = 48
	)
	if len(fields) <= envEnd || (fields[state] == "Z" && fields[threads] == "1") {
		return false, true
	}
	if fields[session] == strconv.Itoa(leader) {
		return true, true
	}
	if fields[terminal] != "0" || fields[session] == "0" {
		return false, true // perhaps a user who is looking at the directory, or a kernel thread
	}
	if cwd, _ := os.Readlink(proc + "/cwd"); strings.HasPrefix(cwd+"/", dir+"/") {
		return true, true
	}

	environ, err := os.ReadFile(proc + "/environ")
	belongs = bytes.Contains(environ, []byte("CRASH_DIR="+dir+"\x00"))
	from, _ := strconv.Atoi(fields[envStart])
	to, _ := strconv.Atoi(fields[envEnd])
	readWhole := fields[code] != "0" && len(environ) == to-from
	return belongs, belongs || err != nil || readWhole
}

// watchdog cleans up the scratch directory $1 if its input ends without a line, which means that we
// were killed. Otherwise the commands would keep running and the mount would stay, unusable.
const watchdog = `read _ && exit
for p in $(grep -lsF "CRASH_DIR=$1/" /proc/[0-9]*/environ); do
	p=${p#/proc/}; kill -KILL "-${p%/*}" "${p%/*}"
done
for d in "$1"/record-*; do umount -l "$d/data" || fusermount3 -uz "$d/data"; done
rm -rf "$1"`

// newScratch creates a directory below parent. It is deleted by remove, or when this process dies.
func newScratch(parent string) (dir string, remove func(), err error) {
	if dir, err = os.MkdirTemp(parent, "narad-crash-scratch-"); err != nil {
		return "", nil, fmt.Errorf("create a scratch directory: %w", err)
	}
	cmd := exec.Command("/bin/sh", "-c", watchdog, "narad-crash-watchdog", dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		os.Remove(dir)
		return "", nil, err
	}
	return dir, func() {
		removeAll(dir)
		fmt.Fprintln(input)
		cmd.Wait()
	}, nil
}
