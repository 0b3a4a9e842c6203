package round

// A Round never sees operations or values. Its driver applies the operations to a record, which is their
// base, and describes them with the types in this file. The round selects its next action from that
// description.

// Operations describes the operations of a round.
type Operations struct {
	// Count is at most unkai.Stride, because each operation needs a counter for its CAS unique.
	Count int
	// Replicates means that the chosen value must also reach the local replica and the joining set,
	// which is the target of the bucket's migration.
	Replicates bool
}

// Effect describes what the operations did to their base.
type Effect struct {
	// IsChanged means that the results are valid only once the new item is chosen.
	IsChanged bool
	// HasWrite means that an operation other than a read has changed the item. A read can remove an expired one.
	HasWrite bool
	// IsBlind means that the first operation has overwritten the item without depending on it.
	IsBlind bool
	// IsBlindAfterReads is IsBlind for the first operation that is not a read.
	IsBlindAfterReads bool
	// HasItem means that the key exists after the operations.
	HasItem bool
	// KeepsValue means that the item has the value of its base, and differs at most in metadata such as the TTL.
	KeepsValue bool
	// LacksValue means that the driver has not read the value that the item keeps.
	LacksValue bool
	// Grows means that the item needs more space than its base.
	Grows bool
	// OnlyRemoves means that the operations have only removed data or changed TTLs, also within a group. A Redis
	// program that shortens the value counts as a removal.
	// A group is the keys that have the same hash tag and share one record.
	OnlyRemoves bool
}

// storesValue reports whether the round writes an item, as opposed to a tombstone or an unchanged record.
func (e *Effect) storesValue() bool { return e.IsChanged && e.HasItem }

// storesNewValue reports whether the round writes a value, and is neither a touch nor a removal.
func (e *Effect) storesNewValue() bool { return e.storesValue() && !e.KeepsValue && !e.OnlyRemoves }
