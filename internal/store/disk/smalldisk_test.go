package disk

import (
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefs"
)

// smallDisk is an in-memory disk with a fixed size. Writes and preallocations use whole blocks, and
// a simulated other process can use the rest.
type smallDisk struct {
	vfs.FS
	size int64

	mu           sync.Mutex
	usedByOthers int64
	usedByFiles  int64
	files        map[string]*smallFile
	failAlloc    func(name string) bool // Forces ENOSPC for a file
	greedy       bool                   // The other process takes all freed space, except that of ballast files
}

// smallFile is the allocation of a file, shared by its hard links.
type smallFile struct {
	allocated int64
	links     int
}

const smallDiskBlockSize = 4 << 10

func newSmallDisk(fs vfs.FS, size int64) *smallDisk {
	return &smallDisk{FS: fs, size: size, files: map[string]*smallFile{}}
}

// setFreeBytes adjusts the other process's usage so that up to n bytes are free.
func (d *smallDisk) setFreeBytes(n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.usedByOthers = max(0, d.size-d.usedByFiles-n)
}

func (d *smallDisk) freeBytes() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.size - d.usedByOthers - d.usedByFiles
}

// growFile allocates blocks for a file of the given length, or as many as are free.
func (d *smallDisk) growFile(name string, f *smallFile, bytes int64) (fits int64, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failAlloc != nil && d.failAlloc(name) {
		return f.allocated, syscall.ENOSPC
	}
	more := (bytes+smallDiskBlockSize-1)/smallDiskBlockSize*smallDiskBlockSize - f.allocated
	if free := d.size - d.usedByOthers - d.usedByFiles; more > free {
		more, err = max(0, free/smallDiskBlockSize*smallDiskBlockSize), syscall.ENOSPC
	}
	if more > 0 {
		f.allocated += more
		d.usedByFiles += more
	}
	return f.allocated, err
}

// unlinkName removes one link to a file. The caller holds d.mu.
func (d *smallDisk) unlinkName(name string) {
	f := d.files[name]
	if f == nil {
		return
	}
	delete(d.files, name)
	if f.links--; f.links == 0 {
		d.usedByFiles -= f.allocated
		if d.greedy && !strings.Contains(name, pebblefs.BallastPrefix) {
			d.usedByOthers += f.allocated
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
	d.unlinkName(name)
	d.files[name] = &smallFile{links: 1}
	return &openSmallFile{File: f, d: d, name: name, f: d.files[name]}, nil
}

func (d *smallDisk) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(old, name, c)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unlinkName(name)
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
		d.files[name].links++
	}
	return err
}

func (d *smallDisk) Rename(old, name string) error {
	err := d.FS.Rename(old, name)
	if err == nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.unlinkName(name)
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
		d.unlinkName(name)
	}
	return err
}

func (d *smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	free := uint64(max(0, d.freeBytes()))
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
	fits, full := f.d.growFile(f.name, f.f, f.end+int64(len(p)))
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
	if _, err := f.d.growFile(f.name, f.f, at+int64(len(p))); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, at)
}

func (f *openSmallFile) Preallocate(at, n int64) error {
	if strings.Contains(f.name, pebblefs.BallastPrefix) {
		// The ballast sets the length with WriteAt, which extends an in-memory file one byte at a time.
		_, err := f.Write(make([]byte, at+n-f.end))
		return err
	}
	_, err := f.d.growFile(f.name, f.f, at+n)
	return err
}

// configOnDisk returns a test configuration for d with the default reserve.
func configOnDisk(d *smallDisk) Config {
	cfg := testConfig(d)
	cfg.ReserveBytes = 0
	return cfg
}
