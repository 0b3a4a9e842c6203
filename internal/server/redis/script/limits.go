package script

import (
	"fmt"

	"unkai/internal/base/account"
	"unkai/internal/core/rediscmd"
)

// The limits of one script. The manual lists them.
//
// They bound the CPU time and memory of an execution, because other commands on the key wait for the script. A
// script that exceeds one fails with an error that pcall cannot catch. Only maxErrorText truncates instead.
const (
	maxSource       = 128 << 10
	maxTokens       = 16_000
	maxNesting      = 200 // Of syntax, patterns, replies and JSON
	maxCallDepth    = 1000
	maxInstructions = 1_000_000
	maxCommands     = 10_000
	maxMemory       = 16 << 20 // All allocations of an execution, including garbage
	maxReply        = 1 << 20  // In addition to the largest result of a command
	maxErrorText    = 4 << 10
)

// cacheBytes limits an engine's cache of compiled scripts.
const cacheBytes = 16 << 20

// Upper estimates of memory use in bytes. They include the spare capacity of slices, maps and stacks.
const (
	valueBytes         = 16       // A value in a slice without spare capacity
	slotBytes          = 64       // A value in an array, on the stack or in a reply
	entryBytes         = 192      // A key and value in a table
	objectBytes        = 96       // An empty table or a closure
	nestingBytes       = 512      // The Go stack for one level of syntax
	coroutineBytes     = 16 << 10 // A goroutine with a shallow stack
	parsedTokenBytes   = 1024     // A token during parsing
	compiledTokenBytes = 192      // A token in compiled code
)

// Costs in instructions.
const (
	bytesPerInstruction   = 64 // To compare, hash or search a string
	slowInstructions      = 20 // To throw an error or format a number
	directiveInstructions = 16 // For one directive of string.format
)

// LimitExceeded starts the error reply for every limit.
const LimitExceeded = "ERR script limit exceeded"

// limitError is the panic value that ends an execution. A script cannot catch it.
type limitError string

func (e limitError) Error() string { return string(e) }

func newLimitError(limit int, unit string) limitError {
	return limitError(fmt.Sprintf("%s: more than %d %s", LimitExceeded, limit, unit))
}

var (
	errSource       = newLimitError(maxSource>>10, "KiB of source")
	errTokens       = newLimitError(maxTokens, "tokens of source")
	errNesting      = newLimitError(maxNesting, "levels of nesting")
	errCallDepth    = newLimitError(maxCallDepth, "nested calls")
	errInstructions = newLimitError(maxInstructions, "instructions")
	errCommands     = newLimitError(maxCommands, "commands")
	errMemory       = newLimitError(maxMemory>>20, "MiB of memory")
	errReply        = newLimitError(maxReply>>20, "MiB of reply")
)

// refuse ends an execution that needs a missing feature. If pcall could catch that, no operator would see it.
func refuse(feature string) { panic(limitError(rediscmd.MissingInScript(feature).Bytes)) }

func refuseCall(name string) functionBody { return func(*machine, arguments) { refuse(name) } }

func checkNesting(depth int) {
	if depth > maxNesting {
		panic(errNesting)
	}
}

// meter counts the resources of one execution or compilation. memory.go manages its reservation.
type meter struct {
	budget       *budget
	memory       *account.Consumer
	instructions int
	allocated    int
	reserved     int  // Charged to memory. It is between allocated and maxMemory.
	mayOverdraw  bool // The meter holds budget.overdraft
}

func (m *meter) chargeInstructions(n int) {
	m.instructions += n
	if m.instructions > maxInstructions {
		panic(errInstructions)
	}
}

// chargeScan charges for one fast pass over s.
func (m *meter) chargeScan(s text) { m.chargeInstructions(len(s) / bytesPerInstruction) }

// chargeMemory must precede the allocation, unless its size has a small bound.
func (m *meter) chargeMemory(bytes int) {
	if bytes > m.reserved-m.allocated {
		m.reserve(bytes)
	}
	m.allocated += bytes
}
