package memory

import "unkai/internal/store"

type counts struct {
	items, tombstones, promises int64
	bytes                       int64 // key and payload bytes of items
}

func countOf(k store.Kind, n int) counts {
	switch k {
	case store.KindTombstone:
		return counts{tombstones: 1}
	case store.KindPromise:
		return counts{promises: 1}
	default:
		return counts{items: 1, bytes: int64(n)}
	}
}

func (c *counts) add(o counts) {
	c.items += o.items
	c.tombstones += o.tombstones
	c.promises += o.promises
	c.bytes += o.bytes
}

func (c *counts) sub(o counts) {
	c.items -= o.items
	c.tombstones -= o.tombstones
	c.promises -= o.promises
	c.bytes -= o.bytes
}
