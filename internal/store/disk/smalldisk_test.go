package disk

import (
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// smallDisk is a disk in memory that can be full. What is written takes whole blocks,
// what is asked for ahead of time is taken, and others may take the rest.
type smallDisk struct {
	vfs.FS
	size int64

	mu     sync.Mutex
	others int64
	taken  int64 // by files
	files  map[string]*smallFile
	refuse func(name string) bool // finds it full though it is not
	greedy bool                   // others take at once what files give back, but for ballast
}

// smallFile is what a file takes, under all its names.
type smallFile struct {
	takes int64
	names int
}

const block = 4 << 10

func newSmallDisk(fs vfs.FS, size int64) *smallDisk {
	return &smallDisk{FS: fs, size: size, files: map[string]*smallFile{}}
}

// left has others take all but n bytes, or give back what they have.
func (d *smallDisk) left(n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.others = max(0, d.size-d.taken-n)
}

func (d *smallDisk) free() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.size - d.others - d.taken
}

// take has a file take what it needs for so many bytes, or as many as there are.
func (d *smallDisk) take(name string, f *smallFile, bytes int64) (fits int64, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.refuse != nil && d.refuse(name) {
		return f.takes, syscall.ENOSPC
	}
	more := (bytes+block-1)/block*block - f.takes
	if room := d.size - d.others - d.taken; more > room {
		more, err = max(0, room/block*block), syscall.ENOSPC
	}
	if more > 0 {
		f.takes += more
		d.taken += more
	}
	return f.takes, err
}

// forget has a name name nothing. The lock is held.
func (d *smallDisk) forget(name string) {
	f := d.files[name]
	if f == nil {
		return
	}
	delete(d.files, name)
	if f.names--; f.names == 0 {
		d.taken -= f.takes
		if d.greedy && !strings.Contains(name, ballastFile) {
			d.others += f.takes
		}
	}
}

func (d *smallDisk) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forget(name)
	d.files[name] = &smallFile{names: 1}
	return &openSmallFile{File: f, d: d, name: name, f: d.files[name]}, nil
}

func (d *smallDisk) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(old, name, c)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forget(name)
	d.files[name] = d.files[old]
	delete(d.files, old)
	return &openSmallFile{File: f, d: d, name: name, f: d.files[name]}, nil
}

func (d *smallDisk) Link(old, name string) error {
	err := d.FS.Link(old, name)
	if err == nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.files[name] = d.files[old]
		d.files[name].names++
	}
	return err
}

func (d *smallDisk) Rename(old, name string) error {
	err := d.FS.Rename(old, name)
	if err == nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.forget(name)
		d.files[name] = d.files[old]
		delete(d.files, old)
	}
	return err
}

func (d *smallDisk) Remove(name string) error {
	err := d.FS.Remove(name)
	if err == nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.forget(name)
	}
	return err
}

func (d *smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	free := uint64(max(0, d.free()))
	return vfs.DiskUsage{AvailBytes: free, TotalBytes: uint64(d.size), UsedBytes: uint64(d.size) - free}, nil
}

type openSmallFile struct {
	vfs.File
	d    *smallDisk
	name string
	f    *smallFile
	end  int64
}

func (f *openSmallFile) Write(p []byte) (int, error) {
	fits, full := f.d.take(f.name, f.f, f.end+int64(len(p)))
	if full != nil {
		p = p[:min(int64(len(p)), max(0, fits-f.end))]
	}
	n, err := f.File.Write(p)
	f.end += int64(n)
	if err == nil {
		err = full
	}
	return n, err
}

func (f *openSmallFile) WriteAt(p []byte, at int64) (int, error) {
	if _, err := f.d.take(f.name, f.f, at+int64(len(p))); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, at)
}

func (f *openSmallFile) Preallocate(at, n int64) error {
	_, err := f.d.take(f.name, f.f, at+n)
	return err
}

// on gives a store a disk, of which it reserves what it usually does.
func on(d *smallDisk) Config {
	cfg := small(d)
	cfg.ReserveBytes = 0
	return cfg
}
