// A FUSE mount with one file, "disk", that is held in memory, is slow to respond, and may cap its throughput. Behind
// a loop device it models a network volume. Usage: slowdisk [FLAGS] MOUNTPOINT BYTES. It exits when unmounted.
package main

import (
	"context"
	"flag"
	"log"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

var (
	syncTime      = flag.Duration("sync", 0, "time of a cache flush; 0 is a disk without a volatile cache")
	latency       = flag.Duration("latency", 0, "least time of a read or write; concurrent ones overlap")
	byteRate      = flag.Int("bytes", 0, "bytes per second; 0 is unlimited")
	operationRate = flag.Int("operations", 0, "reads and writes per second; 0 is unlimited")
)

// Unused capacity is kept for this long. Late wake-ups would otherwise lower the caps.
const burst = 50 * time.Millisecond

// What the loop device, FUSE and the timer's slack add to each request.
const overhead = 150 * time.Microsecond

// That of a loop device.
const queueDepth = 128

// A token bucket, kept as the time at which all that was taken is paid for.
type bucket struct {
	lock sync.Mutex
	paid time.Time
}

// take returns how long the caller must wait.
func (b *bucket) take(amount, perSecond int) time.Duration {
	if perSecond == 0 {
		return 0
	}
	b.lock.Lock()
	defer b.lock.Unlock()
	if earliest := time.Now().Add(-burst); b.paid.Before(earliest) {
		b.paid = earliest
	}
	b.paid = b.paid.Add(time.Duration(amount) * time.Second / time.Duration(perSecond))
	return time.Until(b.paid)
}

// sleep avoids the runtime's timers, which round up to a millisecond.
func sleep(length time.Duration) {
	rest := syscall.NsecToTimespec(length.Nanoseconds())
	for length > 0 && syscall.Nanosleep(&rest, &rest) == syscall.EINTR {
	}
}

type disk struct {
	fs.Inode
	data              []byte
	bytes, operations bucket
}

func (d *disk) throttle(bytes int) {
	sleep(max(*latency-overhead, d.bytes.take(bytes, *byteRate), d.operations.take(1, *operationRate)))
}

func (d *disk) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, uint64(len(d.data))
	return 0
}

func (d *disk) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES, 0
}

func (d *disk) Read(_ context.Context, _ fs.FileHandle, into []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	d.throttle(len(into))
	return fuse.ReadResultData(into[:copy(into, d.data[min(at, int64(len(d.data))):])]), 0
}

func (d *disk) Write(_ context.Context, _ fs.FileHandle, data []byte, at int64) (uint32, syscall.Errno) {
	if at+int64(len(data)) > int64(len(d.data)) {
		return 0, syscall.ENOSPC
	}
	d.throttle(len(data))
	return uint32(copy(d.data[at:], data)), 0
}

func (d *disk) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	if *syncTime == 0 {
		// The kernel takes this for success, and does not ask again.
		return syscall.ENOSYS
	}
	sleep(*syncTime)
	return 0
}

func main() {
	flag.Parse()
	size, err := strconv.Atoi(flag.Arg(1))
	if err != nil {
		log.Fatal(err)
	}
	// The first use of a page is slow on a virtual machine, and must not fall into a trial.
	data, err := syscall.Mmap(-1, 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_PRIVATE|syscall.MAP_ANON|syscall.MAP_POPULATE)
	if err != nil {
		log.Fatal(err)
	}
	root := &fs.Inode{}
	options := &fs.Options{MountOptions: fuse.MountOptions{
		DirectMount: true, MaxWrite: 1 << 20, MaxBackground: queueDepth, ExtraCapabilities: fuse.CAP_ASYNC_DIO,
		// A read of that size does not fit a pipe, and each attempt would be logged.
		DisableSplice: true,
	}}
	options.OnAdd = func(ctx context.Context) {
		file := root.NewPersistentInode(ctx, &disk{data: data}, fs.StableAttr{})
		root.AddChild("disk", file, false)
	}
	server, err := fs.Mount(flag.Arg(0), root, options)
	if err != nil {
		log.Fatal(err)
	}
	server.Wait()
}
