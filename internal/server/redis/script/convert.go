package script

import "unkai/internal/core/resp"

// This file converts values between Lua and the Redis protocol by Redis's rules. KEYS, ARGV and the results
// of commands become Lua values, and the script's result becomes a reply.

func (m *machine) newStringList(elements [][]byte) *table {
	t := m.newTable()
	m.chargeMemory(len(elements) * slotBytes)
	t.array = make([]value, len(elements))
	for i, element := range elements {
		t.array[i] = m.copyToText(element)
	}
	return t
}

// newTagged returns {ok=...} or {err=...}, which stand for a status and an error.
func (m *machine) newTagged(tag, message text) *table {
	t := m.newTable()
	t.set(m, tag, message)
	return t
}

// decodeResult converts a command's result to Lua by the rules of RESP2.
func (m *machine) decodeResult(result resp.Value) value {
	switch result.Kind {
	case resp.KindStatus:
		return m.newTagged("ok", m.copyToText(result.Bytes))
	case resp.KindError:
		return m.newTagged("err", m.copyToText(result.Bytes))
	case resp.KindInt:
		return number(result.Int)
	case resp.KindBulk, resp.KindText, resp.KindDouble:
		return m.copyToText(result.Bytes)
	case resp.KindArray, resp.KindMap, resp.KindSet, resp.KindPairs:
		t := m.newTable()
		for _, element := range result.Elems {
			t.extend(m, m.decodeResult(element))
		}
		return t
	case resp.KindNull, resp.KindNullArray:
	}
	return boolean(false)
}

// replyEncoder converts a script's result to a reply. The reply outlives the run's memory
// reservation, so it has a lower limit of its own.
type replyEncoder struct {
	m         *machine
	remaining int // In bytes
}

func (e *replyEncoder) charge(bytes int) {
	e.remaining -= bytes
	if e.remaining < 0 {
		panic(errReply)
	}
	e.m.chargeMemory(bytes)
}

func (e *replyEncoder) encode(v value, depth int) resp.Value {
	checkNesting(depth) // This also stops a cyclic table.
	switch v := v.(type) {
	case boolean:
		if v {
			return resp.Int(1)
		}
	case number:
		return resp.Int(v.truncate())
	case text:
		return e.encodeText(resp.KindBulk, v)
	case *table:
		return e.encodeTable(v, depth)
	}
	return resp.Null
}

func (e *replyEncoder) encodeText(kind resp.Kind, s text) resp.Value {
	e.charge(len(s))
	return resp.Value{Kind: kind, Bytes: []byte(s)}
}

// resp3Tags are the fields by which a script asks Redis for a RESP3 type.
var resp3Tags = []text{"double", "map", "set", "big_number", "verbatim_string"}

func (e *replyEncoder) encodeTable(t *table, depth int) resp.Value {
	if message, ok := t.getText("err"); ok {
		return e.encodeText(resp.KindError, message)
	}
	if message, ok := t.getText("ok"); ok {
		return e.encodeText(resp.KindStatus, message)
	}
	for _, tag := range resp3Tags {
		if len(t.entries) > 0 && t.get(e.m, tag) != nil {
			refuse("the RESP3 type '" + string(tag) + "'")
		}
	}
	length := 0
	for length < len(t.array) && t.array[length] != nil {
		length++
	}
	e.charge(length * slotBytes)
	elements := make([]resp.Value, length)
	for i := range elements {
		elements[i] = e.encode(t.array[i], depth+1)
	}
	return resp.Array(elements...)
}
