#!/usr/bin/env bash
# Software: Go 1.26.8 on Linux; only the packages net and runtime.
# Expected: reading one small message every 20 ms costs one wakeup and one read(2), however the call is made.
# Observed: net.Conn.Read uses far more CPU than the same read(2) through syscall.RawSyscall, which bypasses the
#           scheduler. An ordinary system call after an idle period wakes the runtime's sysmon thread, which then
#           polls every 20 µs.
#
# Requires Go 1.21 or newer, and network access to download the toolchain. The script runs in a temporary directory,
# prints its measurements, and fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
export GOTOOLCHAIN=go1.26.8 GOFLAGS=
cat >"$dir/main.go" <<'GO'
package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"
	"time"
	"unsafe"
)

const messages = 150

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// used returns the CPU time that this process has consumed.
func used() time.Duration {
	var u syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// hidden reads like c.Read, but with a raw system call that bypasses the scheduler.
func hidden(c *net.TCPConn, b []byte) {
	raw, err := c.SyscallConn()
	check(err)
	check(raw.Read(func(fd uintptr) bool {
		_, _, e := syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
		return e != syscall.EAGAIN
	}))
}

// read receives all messages and prints the CPU time that it used, in nanoseconds.
func read(addr string, ordinary bool) {
	conn, err := net.Dial("tcp", addr)
	check(err)
	b, before := make([]byte, 64), used()
	for range messages {
		if ordinary {
			_, err := conn.Read(b)
			check(err)
		} else {
			hidden(conn.(*net.TCPConn), b)
		}
	}
	fmt.Println(int64(used() - before))
}

// cost sends messages to a child process and returns the child's CPU time per message.
func cost(kind string) time.Duration {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	defer l.Close()
	go func() {
		conn, err := l.Accept()
		check(err)
		for range messages {
			time.Sleep(20 * time.Millisecond)
			_, err := conn.Write([]byte("news"))
			check(err)
		}
	}()
	out, err := exec.Command(os.Args[0], l.Addr().String(), kind).Output()
	check(err)
	n, err := strconv.ParseInt(string(out[:len(out)-1]), 10, 64)
	check(err)
	return time.Duration(n) / messages
}

func main() {
	if len(os.Args) == 3 {
		read(os.Args[1], os.Args[2] == "ordinary")
		return
	}
	all := map[string][]time.Duration{}
	for range 5 {
		for _, kind := range []string{"ordinary", "hidden"} {
			all[kind] = append(all[kind], cost(kind))
		}
	}
	median := func(kind string) time.Duration { slices.Sort(all[kind]); return all[kind][2] }
	ordinary, hidden := median("ordinary"), median("hidden")
	fmt.Printf("a message takes %v of a processor by net.Conn.Read, and %v by the hidden call\n", ordinary, hidden)
	if 2*ordinary < 3*hidden {
		fmt.Println("this is new: the ordinary call took half as much again at least")
		os.Exit(1)
	}
}
GO
cd "$dir"
go mod init reads >/dev/null 2>&1
go version
go build -o reads .
./reads
