package machines

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

const (
	// volumeBytes is the capacity of a Volume. Its image is a sparse file.
	volumeBytes = 16 << 30
	// volumeBurst is how much unused time a Volume may make up for. It compensates for late timers.
	volumeBurst = 2 * time.Millisecond
	// volumeRequestBytesMax is the size to which a Volume splits larger requests.
	volumeRequestBytesMax = 1 << 20

	deviceName = "device"
)

// Volume is an ext4 file system on a block device with a limited throughput, like a cloud disk. Reads and writes
// share the limit, and wait in one queue. Unlike a Disk, a Volume is below the kernel's page cache, so a sync
// waits for the write-back of other files.
type Volume struct {
	dir, devices string
	server       *fuse.Server
	image        *os.File
}

// MountVolume mounts an empty Volume at dir, and keeps its image in the empty directory scratch. It needs root,
// a loop device and mkfs.ext4. The caller should be in its own namespaces, so that the mounts end with it.
func MountVolume(dir, scratch string, bytesPerSecond int64) (*Volume, error) {
	v := &Volume{dir: dir, devices: filepath.Join(scratch, "devices")}
	err := errors.Join(os.MkdirAll(dir, 0o700), os.MkdirAll(v.devices, 0o700))
	if err != nil {
		return nil, err
	}
	v.image, err = os.Create(filepath.Join(scratch, "image"))
	if err != nil {
		return nil, err
	}
	err = v.mount(bytesPerSecond)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("mount a volume at %s: %w", dir, err), v.closeDevice())
	}
	return v, nil
}

func (v *Volume) mount(bytesPerSecond int64) error {
	err := v.image.Truncate(volumeBytes)
	if err != nil {
		return err
	}
	err = runProgram("mkfs.ext4", "-q", "-E", "lazy_itable_init=1,lazy_journal_init=1", v.image.Name())
	if err != nil {
		return err
	}
	root, device := &fs.Inode{}, &limitedDevice{image: v.image, bytesPerSecond: bytesPerSecond}
	v.server, err = fs.Mount(v.devices, root, &fs.Options{
		MountOptions: fuse.MountOptions{DirectMountStrict: true, Name: "volume", MaxWrite: volumeRequestBytesMax},
		OnAdd: func(ctx context.Context) {
			root.AddChild(deviceName, root.NewPersistentInode(ctx, device, fs.StableAttr{}), false)
		},
	})
	if err != nil {
		return err
	}
	// Without noinit_itable, the kernel would use the device to initialize the inode tables.
	return runProgram("mount", "-n", "-o", "loop,noinit_itable", filepath.Join(v.devices, deviceName), v.dir)
}

// Unmount removes the Volume and its loop device. No process may use it any more.
func (v *Volume) Unmount() error {
	return errors.Join(runProgram("umount", "-n", v.dir), v.closeDevice())
}

func (v *Volume) closeDevice() (err error) {
	if v.server != nil {
		err = v.server.Unmount()
	}
	return errors.Join(err, v.image.Close())
}

func runProgram(name string, args ...string) error {
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return nil
}

// limitedDevice is the FUSE file behind the loop device.
type limitedDevice struct {
	fs.Inode
	image          *os.File
	bytesPerSecond int64

	mu        sync.Mutex
	busyUntil time.Time
}

// transfer returns when the device has had the time for some bytes, after all earlier requests.
func (d *limitedDevice) transfer(bytes int) {
	d.mu.Lock()
	earliest := time.Now().Add(-volumeBurst)
	if d.busyUntil.Before(earliest) {
		d.busyUntil = earliest
	}
	d.busyUntil = d.busyUntil.Add(time.Duration(int64(bytes) * int64(time.Second) / d.bytesPerSecond))
	done := d.busyUntil
	d.mu.Unlock()
	time.Sleep(time.Until(done))
}

func (d *limitedDevice) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = syscall.S_IFREG|0o600, volumeBytes
	return fs.OK
}

func (d *limitedDevice) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, fs.OK
}

func (d *limitedDevice) Read(_ context.Context, _ fs.FileHandle, dest []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	d.transfer(len(dest))
	n, err := d.image.ReadAt(dest, offset)
	return fuse.ReadResultData(dest[:n]), fs.ToErrno(err)
}

func (d *limitedDevice) Write(_ context.Context, _ fs.FileHandle, data []byte, offset int64) (uint32, syscall.Errno) {
	d.transfer(len(data))
	n, err := d.image.WriteAt(data, offset)
	return uint32(n), fs.ToErrno(err)
}

// Fsync does nothing, because the image does not outlast the test.
func (d *limitedDevice) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno { return fs.OK }
