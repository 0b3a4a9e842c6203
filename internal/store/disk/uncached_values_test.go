package disk

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestPebbleIteratorHasReaderProvider(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	it, err := e.db.NewIter(&tablesOnly)
	check(t, err)
	if findReaderProvider(it) == nil {
		t.Error("this version of Pebble lacks the field, so values displace other blocks from the cache")
	}
	check(t, it.Close())

	type fetcher[T any] struct{ readerProvider T }
	type iterator[T any] struct{ blobValueFetcher T }
	for name, provider := range map[string]*blob.ReaderProvider{
		"no fetcher":     findReaderProvider(new(struct{})),
		"no provider":    findReaderProvider(new(iterator[struct{}])),
		"a pointer":      findReaderProvider(new(iterator[*blob.ValueFetcher])),
		"another type":   findReaderProvider(&iterator[fetcher[int]]{fetcher[int]{1}}),
		"an unset field": findReaderProvider(new(pebble.Iterator)),
	} {
		if provider != nil {
			t.Errorf("%s: found a provider", name)
		}
	}
}
