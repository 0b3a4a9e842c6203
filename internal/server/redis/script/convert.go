package script

import "unkai/internal/core/resp"

// This file converts values between Lua and the Redis protocol by Redis's rules. KEYS, ARGV and the results
// of commands become Lua values, and the script's result becomes a reply.

func (m *machine) newStringList(elements [][]byte) *table {
	t := m.newTable()
	m.chargeMemory(len(elements) * slotBytes)
	t.array = make([]value, len(elements))
	for i, element := range elements {
		t.array[i] = m.copyToText(element).toValue()
	}
	return t
}

// newTagged returns {ok=...} or {err=...}, which stand for a status and an error.
func (m *machine) newTagged(tag, message text) *table {
	t := m.newTable()
	t.set(m, tag.toValue(), message.toValue())
	return t
}

// decodeResult converts a command's result to Lua by the rules of RESP2.
func (m *machine) decodeResult(result resp.Value) value {
	switch result.Kind {
	case resp.KindStatus:
		return m.newTagged("ok", m.copyToText(result.Bytes)).toValue()
	case resp.KindError:
		return m.newTagged("err", m.copyToText(result.Bytes)).toValue()
	case resp.KindInt:
		return number(result.Int).toValue()
	case resp.KindBulk, resp.KindText, resp.KindDouble:
		return m.copyToText(result.Bytes).toValue()
	case resp.KindArray, resp.KindMap, resp.KindSet, resp.KindPairs:
		t := m.newTable()
		m.chargeMemory(len(result.Elems) * slotBytes)
		t.array = make([]value, len(result.Elems))
		for i, element := range result.Elems {
			t.array[i] = m.decodeResult(element)
		}
		return t.toValue()
	case resp.KindNull, resp.KindNullArray:
	}
	return boolean(false).toValue()
}

// replyEncoder converts a script's result to a reply. The reply outlives the execution's memory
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
	switch v.kind() {
	case kindBoolean:
		if isTrue(v) {
			return resp.Int(1)
		}
	case kindNumber:
		return resp.Int(v.number().truncate())
	case kindText:
		return e.encodeText(resp.KindBulk, v.text())
	case kindTable:
		return e.encodeTable(v.table(), depth)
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
		if !t.getField(tag).isNil() {
			refuse("the RESP3 type '" + string(tag) + "'")
		}
	}
	length := 0
	for length < len(t.array) && !t.array[length].isNil() {
		length++
	}
	e.charge(length * slotBytes)
	elements := make([]resp.Value, length)
	for i := range elements {
		elements[i] = e.encode(t.array[i], depth+1)
	}
	return resp.Array(elements...)
}
