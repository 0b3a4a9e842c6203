package disk

import (
	"context"
	"reflect"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
)

const (
	// valueBuffers covers the five blob files that an iterator keeps open, and one decompression.
	valueBuffers = 6
	// maxUncachedBlock limits the compressed size of the blocks whose buffers an idle iterator keeps.
	// A larger block goes through the block cache.
	maxUncachedBlock = 32 << 10
)

// bypassBlockCache makes a new iterator read the blocks of blob files into its own buffers, as a
// compaction does. The caller must release them after it has closed the iterator.
//
// The record cache keeps the value that a get has read, and the other values of its block are
// unrelated. In the block cache, they would only displace the blocks of SSTables. Pebble has no
// option for this, so the function sets a private field. That saves about a tenth of the CPU time of a get
// from the device. Without the field, the iterator uses the block cache.
func bypassBlockCache(it *pebble.Iterator) *block.BufferPool {
	buffers := new(block.BufferPool)
	buffers.Init(valueBuffers)
	if provider := findReaderProvider(it); provider != nil {
		*provider = newUncachedProvider((*provider).GetValueReader, buffers)
	}
	return buffers
}

// findReaderProvider returns the private field through which an iterator opens blob files, or nil.
// A program that embeds Unkai may select a version of Pebble without that field.
// The type parameter lets tests pass iterators with other layouts.
func findReaderProvider[Iterator any](it *Iterator) *blob.ReaderProvider {
	field := reflect.ValueOf(it).Elem()
	for _, name := range []string{"blobValueFetcher", "readerProvider"} {
		if field.Kind() != reflect.Struct {
			return nil
		}
		field = field.FieldByName(name)
	}
	if !field.IsValid() || field.Type() != reflect.TypeFor[blob.ReaderProvider]() || field.IsNil() {
		return nil
	}
	return (*blob.ReaderProvider)(field.Addr().UnsafePointer())
}

// providerFunc is a blob.ReaderProvider. It is generic because Pebble does not export the type of
// its file numbers.
type providerFunc[FileNum ~uint64] func(context.Context, FileNum) (blob.ValueReader, func(), error)

func (f providerFunc[FileNum]) GetValueReader(ctx context.Context, n FileNum) (blob.ValueReader, func(), error) {
	return f(ctx, n)
}

func newUncachedProvider[FileNum ~uint64](open providerFunc[FileNum], buffers *block.BufferPool) providerFunc[FileNum] {
	return func(ctx context.Context, n FileNum) (blob.ValueReader, func(), error) {
		r, release, err := open(ctx, n)
		if err != nil {
			return nil, nil, err
		}
		return uncachedReader{r, buffers}, release, nil
	}
}

// uncachedReader reads a blob file. The file's index still goes into the block cache.
type uncachedReader struct {
	blob.ValueReader
	buffers *block.BufferPool
}

func (r uncachedReader) ReadValueBlock(
	ctx context.Context, env block.ReadEnv, rh objstorage.ReadHandle, h block.Handle,
) (block.BufferHandle, error) {
	if h.Length <= maxUncachedBlock {
		env.BufferPool = r.buffers
	}
	return r.ValueReader.ReadValueBlock(ctx, env, rh, h)
}
