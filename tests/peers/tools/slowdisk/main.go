// A FUSE mount with one file, "disk", that is held in memory and takes 2 ms to sync. Behind a loop
// device it models a network volume. Usage: slowdisk MOUNTPOINT BYTES. It exits when unmounted.
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

const syncTime = 2 * time.Millisecond

type disk struct {
	fs.Inode
	data []byte
}

func (d *disk) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, uint64(len(d.data))
	return 0
}

func (d *disk) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, 0
}

func (d *disk) Read(_ context.Context, _ fs.FileHandle, into []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	return fuse.ReadResultData(into[:copy(into, d.data[min(at, int64(len(d.data))):])]), 0
}

func (d *disk) Write(_ context.Context, _ fs.FileHandle, data []byte, at int64) (uint32, syscall.Errno) {
	if at+int64(len(data)) > int64(len(d.data)) {
		return 0, syscall.ENOSPC
	}
	return uint32(copy(d.data[at:], data)), 0
}

func (d *disk) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	// The runtime's own timers round up to a millisecond.
	rest := syscall.NsecToTimespec(syncTime.Nanoseconds())
	for syscall.Nanosleep(&rest, &rest) == syscall.EINTR {
	}
	return 0
}

func main() {
	size, err := strconv.Atoi(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	root := &fs.Inode{}
	options := &fs.Options{MountOptions: fuse.MountOptions{DirectMount: true, MaxWrite: 1 << 20}}
	options.OnAdd = func(ctx context.Context) {
		file := root.NewPersistentInode(ctx, &disk{data: make([]byte, size)}, fs.StableAttr{})
		root.AddChild("disk", file, false)
	}
	server, err := fs.Mount(os.Args[1], root, options)
	if err != nil {
		log.Fatal(err)
	}
	server.Wait()
}
