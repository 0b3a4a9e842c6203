package memcached

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// Differential testing: a seed generates a sequence of commands on a few keys. Two servers receive
// the sequence in the same batches, and every reply is compared. A failing sequence is shrunk to
// the few commands that cause the mismatch.

// command is a generated request. Its text has placeholders that are expanded when it is sent, so a
// sequence can be replayed on other keys and on servers with different CAS uniques.
type command struct {
	key         int    // Index in keyNames; also selects the CAS uniques
	text        string // Contains placeholders
	startsBatch bool
}

// A placeholder is one of these bytes followed by a digit N.
const (
	placeholderKey    = '\x11' // Key number N
	placeholderBase64 = '\x12' // Key number N in base64
	placeholderUnique = '\x13' // The key's CAS unique that is N before the newest
)

// keyNames lists the keys of a sequence. Each replay adds a new prefix.
var keyNames = []string{"a", "b", "c", "long", "bin"}

const binKey = 4 // Can only be sent in base64

func keyName(prefix string, i int) string {
	switch name := keyNames[i]; name {
	case "long":
		return prefix + strings.Repeat("l", 250-len(prefix))
	case "bin":
		return prefix + "\x00 \xff"
	default:
		return prefix + name
	}
}

// expandText returns the request to send to the server whose CAS uniques are in n.
func (c command) expandText(prefix string, n *casTable) string {
	var b strings.Builder
	for i := 0; i < len(c.text); i++ {
		switch ch := c.text[i]; ch {
		case placeholderKey:
			i++
			b.WriteString(keyName(prefix, int(c.text[i]-'0')))
		case placeholderBase64:
			i++
			b.WriteString(base64.StdEncoding.EncodeToString([]byte(keyName(prefix, int(c.text[i]-'0')))))
		case placeholderUnique:
			i++
			number, ok := n.uniqueByID(n.recentID(keyName(prefix, c.key), int(c.text[i]-'0')))
			if !ok {
				number = 1<<64 - 1
			}
			b.WriteString(strconv.FormatUint(number, 10))
		default:
			b.WriteByte(ch)
		}
	}
	return b.String()
}

// generator generates random commands.
type generator struct{ *rand.Rand }

func pickOne[T any](g generator, from ...T) T { return from[g.IntN(len(from))] }

// oneIn returns true with probability 1/n.
func (g generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g generator) genSequence(n int) []command {
	commands := make([]command, n)
	batch := 1 + g.IntN(40)
	for i := range commands {
		c := g.genCommand()
		// memcached pads a shorter number in place only if no unsent reply references the item, so
		// arithmetic starts a new batch.
		verb, _, _ := strings.Cut(c.text, " ")
		c.startsBatch = verb == "incr" || verb == "decr" || verb == "ma"
		if batch--; batch == 0 {
			c.startsBatch, batch = true, 1+g.IntN(40)
		}
		commands[i] = c
	}
	return commands
}

func (g generator) genCommand() command {
	key := g.IntN(4)
	name := string(placeholderKey) + strconv.Itoa(key)
	switch n := g.IntN(100); {
	case n < 12:
		return command{key: key, text: g.genGet(name)}
	case n < 36:
		return command{key: key, text: g.genStore(name)}
	case n < 44:
		return command{key: key, text: pickOne(g, "incr ", "decr ") + name + " " + g.genDelta() + g.genNoreply() + "\r\n"}
	case n < 48:
		return command{key: key, text: "touch " + name + " " + g.genExpiry() + g.genNoreply() + "\r\n"}
	case n < 53:
		return command{key: key, text: "delete " + name + pickOne(g, "", "", "", " 0") + g.genNoreply() + "\r\n"}
	case n < 54:
		return command{text: g.genKeylessCommand()}
	case n < 56:
		return command{key: key, text: g.genInvalidCommand(name)}
	default:
		return g.genMeta()
	}
}

func (g generator) genNoreply() string { return pickOne(g, "", "", "", "", "", "", " noreply") }

func (g generator) genGet(name string) string {
	verb := pickOne(g, "get ", "gets ", "gets ", "gat ", "gats ")
	if verb[1] == 'a' {
		verb += g.genExpiry() + " "
	}
	for range g.IntN(4) {
		name += " " + string(placeholderKey) + strconv.Itoa(g.IntN(4))
	}
	return verb + name + "\r\n"
}

func (g generator) genStore(name string) string {
	verb := pickOne(g, "set", "set", "set", "add", "replace", "append", "prepend", "cas")
	value := g.genValue()
	tail := ""
	if verb == "cas" {
		tail = " " + g.genUnique()
	}
	return fmt.Sprintf("%s %s %s %s %d%s%s\r\n%s\r\n", verb, name, g.genFlags(), g.genExpiry(), len(value), tail, g.genNoreply(), value)
}

func (g generator) genKeylessCommand() string {
	return pickOne(g, "mn\r\n", "verbosity 1\r\n", "verbosity 1 noreply\r\n", "flush_all\r\n", "flush_all noreply\r\n", "flush_all 0\r\n", "version\r\n")
}

func (g generator) genFlags() string { return pickOne(g, "0", "0", "1", "65535", "4294967295") }

// genExpiry avoids the current second: it returns 0, a past time or a distant one.
func (g generator) genExpiry() string {
	return pickOne(g, "0", "0", "0", "0", "0", "1000", "1000", "5000", "2000000000", "-1", "2592001")
}

func (g generator) genDelta() string {
	// Stay below 2^63. For larger values, memcached searches for a minus sign beyond the end of the
	// item, so its reply is unpredictable. The transcripts cover such values.
	return pickOne(g, "0", "1", "1", "1", "9", "10", "1000", "1000000000000", "x", "-1")
}

func (g generator) genUnique() string {
	return pickOne(g, string(placeholderUnique)+"0", string(placeholderUnique)+"0", string(placeholderUnique)+"0", string(placeholderUnique)+"1",
		string(placeholderUnique)+"3", "18446744073709551615")
}

func (g generator) genValue() string {
	switch g.IntN(12) {
	case 0:
		return ""
	case 1, 2, 3, 4, 5:
		return pickOne(g, "0", "1", "9", "10", "99", "100", "18446744073709551616", "007", "5 ", "42")
	case 6:
		return pickOne(g, " 5", "5x", "1 2", "+3", "END\r\n", "\x00\xff", "VALUE a 0 1\r\nx")
	case 7:
		b := make([]byte, g.IntN(40))
		for i := range b {
			switch b[i] = byte(g.IntN(256)); b[i] {
			case placeholderKey, placeholderBase64, placeholderUnique:
				b[i] = 0 // These bytes would start a placeholder
			case '-':
				// memcached rejects a number above 2^63 if a minus sign follows it anywhere in
				// memory, so no value may contain one.
				b[i] = '_'
			}
		}
		if len(b) > 0 {
			// When it increments a blank value, memcached searches for digits beyond its end.
			b[0] = 'b'
		}
		return string(b)
	case 8:
		return strings.Repeat(pickOne(g, "x", "y", "1"), g.IntN(2000))
	case 9:
		if g.oneIn(20) {
			return strings.Repeat("big", g.IntN(30000))
		}
		return "w"
	default:
		return strings.Repeat(pickOne(g, "v", "w"), g.IntN(30))
	}
}

// genMeta returns an mg, ms, md, ma or me command with random flags in random order.
func (g generator) genMeta() command {
	key := g.IntN(len(keyNames))
	c := command{key: key}
	name := string(placeholderKey) + strconv.Itoa(key)
	var flags []string
	if key == binKey {
		name = string(placeholderBase64) + strconv.Itoa(key)
		flags = append(flags, "b")
	}
	maybeAdd := func(n int, flag ...string) {
		if g.oneIn(n) {
			flags = append(flags, pickOne(g, flag...))
		}
	}
	if key != binKey { // see testdata/differs/keys.txt
		maybeAdd(3, "k")
	}
	maybeAdd(4, "Oabc", "O1", "O0123456789012345678901234567890")
	maybeAdd(8, "q")
	verb, data := pickOne(g, "mg", "mg", "ms", "ms", "md", "ma", "me"), ""
	switch verb {
	case "mg":
		maybeAdd(2, "v")
		maybeAdd(3, "t")
		maybeAdd(3, "s")
		maybeAdd(3, "f")
		maybeAdd(3, "c")
		maybeAdd(4, "h")
		maybeAdd(6, "l")
		maybeAdd(6, "u")
		if key != binKey { // see testdata/differs/keys.txt
			maybeAdd(6, "N0", "N1000", "N-1")
		}
		maybeAdd(5, "R30", "R2000", "R-1")
		maybeAdd(6, "T"+g.genExpiry())
	case "ms":
		value := g.genValue()
		data = value + "\r\n"
		name += " " + strconv.Itoa(len(value))
		maybeAdd(3, "c")
		maybeAdd(4, "F"+g.genFlags())
		maybeAdd(4, "T"+g.genExpiry())
		maybeAdd(3, "C"+g.genUnique())
		maybeAdd(4, "I")
		maybeAdd(3, "ME", "MA", "MP", "MR", "MS", "MS")
	case "md":
		maybeAdd(3, "C"+g.genUnique())
		maybeAdd(2, "I")
		maybeAdd(4, "T"+g.genExpiry())
	case "ma":
		maybeAdd(2, "v")
		maybeAdd(4, "t")
		maybeAdd(3, "c")
		if key != binKey && !slices.Contains(flags, "q") { // see testdata/newer/sizes_and_uniques.txt
			maybeAdd(4, "N0", "N1000", "N-1")
		}
		maybeAdd(4, "J0", "J13", "J1000000000000")
		maybeAdd(3, "D"+pickOne(g, "0", "1", "10", "1000000000000"))
		// No T: see testdata/differs/arithmetic_expiry.txt.
		maybeAdd(3, "MI", "M+", "MD", "M-")
		maybeAdd(4, "C"+g.genUnique())
	case "me":
		flags = flags[:0]
		if key == binKey { // see testdata/differs/keys.txt
			return command{text: "mn\r\n"}
		}
	}
	g.Shuffle(len(flags), func(i, j int) { flags[i], flags[j] = flags[j], flags[i] })
	c.text = strings.Join(append([]string{verb, name}, flags...), " ") + "\r\n" + data
	return c
}

// genInvalidCommand omits values of uncertain length, after which only Unkai closes the connection.
func (g generator) genInvalidCommand(name string) string {
	tooLong := strings.Repeat("z", 251)
	return pickOne(g,
		"nonsense\r\n", "\r\n", "get\r\n", "GET "+name+"\r\n", "set "+name+" x 0 1\r\nv\r\n",
		// Omit get with an overlong key, because memcached then drops the replies to earlier
		// pipelined requests.
		"add "+tooLong+" 0 0 1\r\nv\r\n",
		"incr "+name+"\r\n", "touch "+name+"\r\n", "touch "+name+" x\r\n", "gat x "+name+"\r\n", "delete "+name+" 5\r\n",
		"mg\r\n", "mg "+tooLong+"\r\n", "mg "+name+" v v\r\n", "mg "+name+" !\r\n", "mg "+name+" Tx\r\n",
		"ms "+name+" 1 MX\r\nv\r\n", "ms "+name+" 1 c c\r\nv\r\n",
		"ms "+name+" 1 Cx\r\nv\r\n", "ms "+name+" 1 T\r\nv\r\n", "ms !!!! 1 b\r\nv\r\n",
		"md "+name+" q q\r\n", "md "+name+" Cx\r\n", "ma "+name+" Dx\r\n", "ma "+name+" MX\r\n", "ma "+name+" v v\r\n", "me\r\n",
		"mg "+name+" O{too long to be copied back}\r\n",
	)
}

// textSession is a connection to one of the two servers being compared.
type textSession struct {
	process *harness.Process
	conn    *harness.Conn
	uniques *casTable
}

// sendBatch sends a batch and returns the canonical reply to each command.
func (s *textSession) sendBatch(prefix string, batch []command) ([][]string, error) {
	replies := make([][]string, len(batch))
	if s.conn == nil {
		conn, err := harness.Dial(s.process)
		if err != nil {
			return replies, err
		}
		s.conn = conn
	}
	conn := s.conn
	if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		return replies, err
	}
	var request []byte
	first := conn.MarkersSent + 1
	for _, c := range batch {
		request = conn.AppendMarker(append(request, c.expandText(prefix, s.uniques)...))
	}
	request = conn.AppendMarker(request)
	// Write concurrently, because a server may stop reading until its replies are read.
	sent := make(chan error, 1)
	go func() {
		_, err := conn.Write(request)
		sent <- err
	}()
	var err error
	for i, c := range batch {
		var received []harness.Reply
		if received, err = conn.ReadToMarker(first + i); err != nil {
			break
		}
		for _, reply := range received {
			replies[i] = append(replies[i], s.uniques.canonicalize(keyName(prefix, c.key), reply)...)
		}
	}
	if err == nil {
		_, err = conn.ReadToMarker(conn.MarkersSent)
	}
	if err != nil {
		conn.Close()
		s.conn = nil
	}
	if sendErr := <-sent; err == nil {
		err = sendErr
	}
	return replies, err
}

// differ sends the same sequences to two servers and compares the replies.
type differ struct {
	reference, subject textSession
	replays            int
}

// mismatch is the first reply on which two servers disagree.
type mismatch struct {
	index        int // Index of the command
	want, got    []string
	referenceErr error
	subjectErr   error
}

// runSequence runs commands on fresh keys and returns the first mismatch, or nil.
func (d *differ) runSequence(commands []command) *mismatch {
	d.replays++
	prefix := fmt.Sprintf("{%d}", d.replays) // With --hash-tags, the keys of a sequence share a record
	d.reference.uniques, d.subject.uniques = newCASTable(), newCASTable()
	startTime := time.Now()
	for from := 0; from < len(commands); {
		to := from + 1
		for to < len(commands) && !commands[to].startsBatch {
			to++
		}
		batch := commands[from:to]
		reference, referenceErr := d.reference.sendBatch(prefix, batch)
		subject, subjectErr := d.subject.sendBatch(prefix, batch)
		for i, c := range batch {
			failed := i == len(batch)-1 && (referenceErr != nil || subjectErr != nil)
			if failed || !repliesMatch(c.expandText(prefix, d.reference.uniques), reference[i], subject[i], time.Since(startTime)) {
				return &mismatch{from + i, reference[i], subject[i], referenceErr, subjectErr}
			}
		}
		from = to
	}
	return nil
}

// shrinkSequence removes the commands that are not needed to reproduce a mismatch.
func (d *differ) shrinkSequence(commands []command, m *mismatch) ([]command, *mismatch) {
	commands = commands[:m.index+1]
	deadline := time.Now().Add(harness.WaitTimeout)
	try := func(candidate []command) bool {
		if time.Now().After(deadline) || len(candidate) == 0 {
			return false
		}
		found := d.runSequence(candidate)
		if found != nil {
			commands, m = candidate[:found.index+1], found
		}
		return found != nil
	}
	single := make([]command, len(commands))
	for i, c := range commands {
		c.startsBatch = true
		single[i] = c
	}
	try(single)
	for size := len(commands) / 2; size > 0; size /= 2 {
		for from := 0; from+size <= len(commands); {
			candidate := append(append([]command(nil), commands[:from]...), commands[from+size:]...)
			if !try(candidate) {
				from += size
			}
		}
	}
	return commands, m
}

// formatMismatch describes a mismatch. A dash marks the start of a batch.
func (d *differ) formatMismatch(commands []command, m *mismatch) string {
	var b strings.Builder
	const maxShown = 40
	if n := len(commands) - maxShown; n > 0 {
		fmt.Fprintf(&b, "  (%d earlier commands that could not be removed)\n", n)
		commands = commands[n:]
	}
	for _, c := range commands {
		marker := "  "
		if c.startsBatch {
			marker = "- "
		}
		fmt.Fprintf(&b, "  %s> %s\n", marker, escapeText(c.expandText("", newCASTable())))
	}
	for _, side := range []struct {
		name string
		got  []string
		err  error
	}{{d.reference.process.Name, m.want, m.referenceErr}, {d.subject.process.Name, m.got, m.subjectErr}} {
		fmt.Fprintf(&b, "%s: < %s", side.name, strings.Join(side.got, "\n     < "))
		if side.err != nil {
			fmt.Fprintf(&b, " {%v}", side.err)
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// sequenceLength is the number of commands that share one set of keys.
const sequenceLength = 1000

// countMismatches runs n generated commands on both servers. It shrinks and logs each mismatch, and
// stops after five. isOmitted, unless it is nil, selects the commands to leave out.
func countMismatches(t *testing.T, reference, subject *harness.Process, n int, isOmitted func(command) bool) int {
	seed := harness.Seed(t)
	d := &differ{reference: textSession{process: reference}, subject: textSession{process: subject}}
	defer func() {
		for _, s := range []textSession{d.reference, d.subject} {
			if s.conn != nil {
				s.conn.Close()
			}
		}
	}()
	found := 0
	for sequence := 0; sequence*sequenceLength < n && found < 5; sequence++ {
		commands := generator{harness.NewRand(seed, sequence)}.genSequence(sequenceLength)
		if isOmitted != nil {
			commands = slices.DeleteFunc(commands, isOmitted)
		}
		if m := d.runSequence(commands); m != nil {
			found++
			shrunk, m := d.shrinkSequence(commands, m)
			t.Logf("seed %d, sequence %d, replies differ:\n%s", seed, sequence, d.formatMismatch(shrunk, m))
		}
	}
	return found
}

// generatedCommands returns how many commands a run compares for each storage engine.
func generatedCommands() int {
	return testenv.BySize(20_000, 60_000, 200_000)
}

func TestGenerated(t *testing.T) {
	t.Parallel()
	for _, run := range []struct {
		name, store string
		options     []string
		divisor     int
	}{
		{"memory", "memory", nil, 1},
		{"disk", "disk", []string{"--sync", "interval"}, 1},
		{"disk-sync-always", "disk", []string{"--sync", "always"}, 10},
	} {
		t.Run(run.name, func(t *testing.T) {
			t.Parallel()
			reference := harness.StartMemcached(t)
			subject := harness.NewServerConfig(t, run.store, run.options...).Start(t)
			if n := countMismatches(t, reference, subject, generatedCommands()/run.divisor, nil); n > 0 {
				t.Errorf("%d mismatches", n)
			}
		})
	}
}

// Two memcached servers agree, so the comparison has no false positives.
func TestGeneratedHasNoFalsePositives(t *testing.T) {
	t.Parallel()
	reference, subject := harness.StartMemcached(t), harness.StartMemcached(t)
	// Make the servers' CAS uniques differ.
	harness.Connect(t, subject).ExpectReply(t, "set x 0 0 1\r\nx\r\nset x 0 0 1\r\nx\r\n", "STORED\nSTORED")
	if n := countMismatches(t, reference, subject, generatedCommands()/4, nil); n > 0 {
		t.Errorf("%d mismatches", n)
	}
}

// The comparison detects a memcached that has CAS disabled, and shrinks the mismatch to a few
// commands.
func TestGeneratedFindsADifference(t *testing.T) {
	t.Parallel()
	reference, subject := harness.StartMemcached(t), harness.StartMemcached(t, "-C")
	d := &differ{reference: textSession{process: reference}, subject: textSession{process: subject}}
	commands := generator{harness.NewRand(harness.Seed(t), 0)}.genSequence(sequenceLength)
	m := d.runSequence(commands)
	if m == nil {
		t.Fatal("found no mismatch")
	}
	shrunk, m := d.shrinkSequence(commands, m)
	if len(shrunk) > 6 {
		t.Errorf("shrunk to %d commands only:\n%s", len(shrunk), d.formatMismatch(shrunk, m))
	}
}
