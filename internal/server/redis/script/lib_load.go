package script

import (
	"errors"
	"strings"
)

// This file implements Lua's load and loadstring, which compile source code while a script runs.

func baseLoadstring(m *machine, args arguments) { m.pushCompiled(args.text(0)) }

func baseLoad(m *machine, args arguments) {
	reader := args.function(0).toValue()
	source := textBuilder{m: m}
	succeeded := m.try(func() {
		for {
			piece := m.callForValue(reader)
			if piece.isNil() || piece.equals(text("").toValue()) {
				return
			}
			s, ok := m.toText(piece)
			if !ok {
				m.fail("reader function must return a string")
			}
			source.write(s)
		}
	})
	if succeeded {
		m.pushCompiled(source.text())
	} else {
		m.pushAll(nilValue, m.thrown)
	}
}

// pushCompiled pushes a function, or nil and a message. The execution pays for the compilation.
func (m *machine) pushCompiled(source text) {
	if len(source) > maxSource {
		panic(errSource)
	}
	const scannerBytes = 16 << 10
	m.chargeMemory(scannerBytes)
	m.chargeInstructions(len(source))
	p, _, err := compileChunk(m.copyToBytes(source), &m.meter)
	switch _, isInvalid := errors.AsType[syntaxError](err); {
	case isInvalid:
		m.pushAll(nilValue, text(strings.TrimPrefix(err.Error(), compileError)).toValue())
	case err != nil:
		panic(err)
	default:
		m.push(p.main.toValue())
	}
}

var globalsMetatable = newLibrary(map[string]functionBody{
	"__index": func(m *machine, args arguments) { m.failGlobal(string(args.text(1))) },
}, nil)

func (m *machine) failGlobal(name string) {
	m.fail("Script attempted to access nonexistent global variable '" + name + "'")
}

// loadGlobalTable returns _G. Each execution has its own, because it holds KEYS and ARGV.
func (m *machine) loadGlobalTable() value {
	if m.globalTable == nil {
		m.chargeMemory(2 * len(globals) * entryBytes)
		t := newLibrary(nil, globals)
		t.addEntry(text("KEYS").toValue(), m.keys.toValue())
		t.addEntry(text("ARGV").toValue(), m.args.toValue())
		t.addEntry(text("_G").toValue(), t.toValue())
		t.metatable = globalsMetatable
		m.globalTable = t
	}
	return m.globalTable.toValue()
}
