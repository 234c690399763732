package machine

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/scripts/internal/precise"
)

const (
	volumeName = "volume"
	// burstsPerSecond sizes the token buckets: an idle disk saves up 20 ms of its limits.
	burstsPerSecond = 50
	// overhead is the part of the latency that the loop device and FUSE cause.
	overhead = 100 * time.Microsecond
)

// volume is a FUSE file that delays and counts the reads and writes of an image.
type volume struct {
	fs.Inode
	image            *os.File
	iops, throughput *rate.Limiter
	admitting        sync.Mutex // a limiter grants too much if it sees times out of order
	latency          time.Duration
	isUnlimited      atomic.Bool

	reads, writes, bytes atomic.Int64
}

func newVolume(spec Spec) *volume {
	return &volume{
		iops:       rate.NewLimiter(rate.Limit(spec.IOPS), max(1, int(spec.IOPS/burstsPerSecond))),
		throughput: rate.NewLimiter(rate.Limit(spec.Throughput), max(maxIOSize, int(spec.Throughput/burstsPerSecond))),
		latency:    spec.Latency,
	}
}

// mount mounts a directory with the volume. The options let the loop device send its whole queue at once.
func (v *volume) mount(dir string) (*fuse.Server, error) {
	root := new(fs.Inode)
	always := time.Hour
	return powerfs.MountCloseOnExec(dir, root, &fs.Options{
		AttrTimeout: &always,
		OnAdd: func(ctx context.Context) {
			root.AddChild(volumeName, root.NewPersistentInode(ctx, v, fs.StableAttr{}), false)
		},
		MountOptions: fuse.MountOptions{
			FsName: "volume", Name: "volume", DirectMountStrict: true, DisableXAttrs: true, DisableSplice: true,
			MaxWrite: maxIOSize, MaxBackground: 2 * queueDepth, ExtraCapabilities: fuse.CAP_ASYNC_DIO,
		},
	})
}

// Getattr implements fs.NodeGetattrer.
func (v *volume) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode = 0o600
	out.Size = diskSize
	return fs.OK
}

// Open implements fs.NodeOpener.
func (v *volume) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES, fs.OK
}

// Read implements fs.NodeReader.
func (v *volume) Read(_ context.Context, _ fs.FileHandle, data []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	err := v.transfer(v.image.ReadAt, data, offset)
	v.reads.Add(1)
	return fuse.ReadResultData(data), fs.ToErrno(err)
}

// Write implements fs.NodeWriter.
func (v *volume) Write(_ context.Context, _ fs.FileHandle, data []byte, offset int64) (uint32, syscall.Errno) {
	err := v.transfer(v.image.WriteAt, data, offset)
	v.writes.Add(1)
	return uint32(len(data)), fs.ToErrno(err)
}

// transfer reads or writes the image during the delay of the I/O, so the host's own disk rarely adds to it.
func (v *volume) transfer(do func([]byte, int64) (int, error), data []byte, offset int64) error {
	defer v.bytes.Add(int64(len(data)))
	due := v.admit(len(data))
	if _, err := do(data, offset); err != nil {
		return err
	}
	return precise.Sleep(time.Until(due))
}

// admit returns when an I/O completes. I/Os queue for both limits, and then take the latency in parallel.
func (v *volume) admit(size int) time.Time {
	v.admitting.Lock()
	defer v.admitting.Unlock()
	now := time.Now()
	if v.isUnlimited.Load() {
		return now
	}
	queued := max(v.iops.ReserveN(now, 1).DelayFrom(now), v.throughput.ReserveN(now, size).DelayFrom(now))
	return now.Add(queued + v.latency - overhead)
}
