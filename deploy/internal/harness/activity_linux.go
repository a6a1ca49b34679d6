package harness

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// processActivity returns the counts of /proc, which are all but Segments.
func processActivity(pid int) (Activity, error) {
	reads, errReads := procNumber(pid, "io", "syscr")
	writes, errWrites := procNumber(pid, "io", "syscw")
	readBytes, errBytes := procNumber(pid, "io", "rchar")
	threads, errThreads := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	a := Activity{Reads: reads, Writes: writes, ReadBytes: readBytes}
	for _, thread := range threads {
		for _, field := range []string{"voluntary_ctxt_switches", "nonvoluntary_ctxt_switches"} {
			n, _ := procNumber(pid, "task/"+thread.Name()+"/status", field) // 0 if the thread has exited
			a.ContextSwitches += n
		}
	}
	return a, errors.Join(errReads, errWrites, errBytes, errThreads)
}

// segmentsBetween returns, by name, the TCP data segments that each process has sent to the other processes.
func segmentsBetween(processes []Process) (map[string]int64, error) {
	owners := make(map[string]string) // process names, by the target of a descriptor's link
	for _, p := range processes {
		dir := fmt.Sprintf("/proc/%d/fd/", p.PID)
		descriptors, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, fd := range descriptors {
			if target, err := os.Readlink(dir + fd.Name()); err == nil { // it may have been closed
				owners[target] = p.Name
			}
		}
	}
	sockets, err := tcpSockets()
	if err != nil {
		return nil, err
	}
	segments := make(map[string]int64)
	for ends, s := range sockets {
		sender, receiver := owners[s.link], owners[sockets[tcpEnds{ends.remote, ends.local}].link]
		if sender != "" && receiver != "" && sender != receiver {
			segments[sender] += s.dataSegmentsOut
		}
	}
	return segments, nil
}

// tcpEnds identifies one side of a connection. Each end is a port and an address in the kernel's encoding.
type tcpEnds struct{ local, remote string }

type tcpSocket struct {
	link            string // as in /proc/PID/fd
	dataSegmentsOut int64
}

// tcpSockets returns the established IPv4 connections of the network namespace. See sock_diag(7).
func tcpSockets() (map[tcpEnds]tcpSocket, error) {
	const (
		established = 1        // TCP_ESTABLISHED
		replyBytes  = 32 << 10 // the largest datagram of a netlink dump
	)
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	defer unix.Close(fd)
	request := struct { // struct nlmsghdr and struct inet_diag_req_v2
		Header                          unix.NlMsghdr
		Family, Protocol, Attributes, _ uint8
		States                          uint32
		_                               [48]byte
	}{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, Attributes: 1 << (tcpInfoAttribute - 1), States: 1 << established}
	request.Header = unix.NlMsghdr{
		Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST | unix.NLM_F_DUMP,
	}
	encoded, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return nil, err
	}
	if _, err := unix.Write(fd, encoded); err != nil {
		return nil, os.NewSyscallError("write", err)
	}
	sockets, reply := make(map[tcpEnds]tcpSocket), make([]byte, replyBytes)
	for {
		n, err := unix.Read(fd, reply)
		if err != nil {
			return nil, os.NewSyscallError("read", err)
		}
		messages, err := syscall.ParseNetlinkMessage(reply[:n])
		if err != nil {
			return nil, err
		}
		for _, m := range messages {
			if m.Header.Type == unix.NLMSG_DONE || m.Header.Type == unix.NLMSG_ERROR {
				errno := syscall.Errno(-int32(binary.NativeEndian.Uint32(m.Data)))
				if errno != 0 {
					return nil, os.NewSyscallError("sock_diag", errno)
				}
				return sockets, nil
			}
			ends, s := parseTCPSocket(m.Data)
			sockets[ends] = s
		}
	}
}

// tcpInfoAttribute is INET_DIAG_INFO, the attribute that holds a struct tcp_info.
const tcpInfoAttribute = 2

// parseTCPSocket decodes a struct inet_diag_msg and the attributes that follow it.
func parseTCPSocket(m []byte) (tcpEnds, tcpSocket) {
	const segmentsAt = unix.SizeofRtAttr + int(unsafe.Offsetof(unix.TCPInfo{}.Data_segs_out))
	localPort, remotePort, local, remote, inode, attributes := m[4:6], m[6:8], m[8:12], m[24:28], m[68:72], m[72:]
	s := tcpSocket{link: fmt.Sprintf("socket:[%d]", binary.NativeEndian.Uint32(inode))}
	for len(attributes) >= unix.SizeofRtAttr {
		size, kind := int(binary.NativeEndian.Uint16(attributes)), binary.NativeEndian.Uint16(attributes[2:])
		if kind == tcpInfoAttribute && size >= segmentsAt+4 {
			s.dataSegmentsOut = int64(binary.NativeEndian.Uint32(attributes[segmentsAt:]))
		}
		attributes = attributes[min(len(attributes), (size+unix.RTA_ALIGNTO-1)&^(unix.RTA_ALIGNTO-1)):]
	}
	return tcpEnds{string(localPort) + string(local), string(remotePort) + string(remote)}, s
}
