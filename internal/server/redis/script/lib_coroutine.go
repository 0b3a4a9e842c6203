package script

import "iter"

// coroutineLibrary is Lua 5.1's "coroutine" table.
var coroutineLibrary = newLibrary(map[string]functionBody{
	"create":  func(m *machine, args arguments) { m.push(m.newCoroutine(args).toValue()) },
	"resume":  coroutineResume,
	"running": coroutineRunning,
	"status":  func(m *machine, args arguments) { m.push(args.coroutine(0).status.toValue()) },
	"wrap":    coroutineWrap,
	"yield":   coroutineYield,
}, nil)

// The results of coroutine.status.
const (
	statusSuspended text = "suspended"
	statusRunning   text = "running"
	statusNormal    text = "normal" // It has resumed another coroutine
	statusDead      text = "dead"
)

// coroutine has its own Go stack, but runs only while its caller waits.
type coroutine struct {
	thread   thread // While it is suspended
	status   text
	passed   []value // The values of the latest resume, yield or return
	hasError bool
	resume   func() (struct{}, bool)
	suspend  func(struct{}) bool
	stop     func()
}

// executionEnded is the panic value that unwinds a suspended coroutine.
type executionEnded struct{}

func (a arguments) coroutine(i int) *coroutine {
	co := a.at(i).coroutine()
	if co == nil {
		a.fail(i, "coroutine expected")
	}
	return co
}

func (m *machine) newCoroutine(args arguments) *coroutine {
	body := args.function(0)
	m.chargeMemory(coroutineBytes)
	co := &coroutine{status: statusSuspended}
	co.resume, co.stop = iter.Pull(func(suspend func(struct{}) bool) {
		defer func() {
			if cause := recover(); cause != nil && cause != (executionEnded{}) {
				panic(cause)
			}
		}()
		co.suspend = suspend
		co.hasError = !m.try(func() {
			m.pushAll(co.passed...)
			m.call(body.toValue(), "", 0)
		})
		co.passed = m.stack
	})
	m.coroutines = append(m.coroutines, co)
	return co
}

// resumeCoroutine returns the values that co yields or returns, or else its error.
// The machine embeds the running thread, so replacing m.thread switches m.stack, the call frame and m.coroutine.
func (m *machine) resumeCoroutine(co *coroutine, values []value) (results []value, ok bool) {
	if co.status != statusSuspended {
		return []value{("cannot resume " + co.status + " coroutine").toValue()}, false
	}
	m.chargeInstructions(slowInstructions)
	caller := m.thread
	caller.setStatus(statusNormal)
	m.thread = co.thread
	m.coroutine = co
	co.status = statusRunning
	co.passed = values
	_, hasYielded := co.resume()
	co.thread = m.thread
	m.thread = caller
	caller.setStatus(statusRunning)
	co.status = statusDead
	switch {
	case hasYielded:
		co.status = statusSuspended
	case co.hasError:
		return []value{m.thrown}, false
	}
	return co.passed, true
}

func (t *thread) setStatus(status text) {
	if t.coroutine != nil {
		t.coroutine.status = status
	}
}

// stopCoroutines ends the goroutines of an execution.
func (m *machine) stopCoroutines() {
	m.throwing = false // Otherwise pcall would catch executionEnded
	for _, co := range m.coroutines {
		co.stop()
	}
}

func coroutineResume(m *machine, args arguments) {
	results, ok := m.resumeCoroutine(args.coroutine(0), args.from(1))
	m.push(boolean(ok).toValue())
	m.pushAll(results...)
}

func coroutineWrap(m *machine, args arguments) {
	co := m.newCoroutine(args)
	m.push((&function{body: func(m *machine, args arguments) {
		results, ok := m.resumeCoroutine(co, args.values)
		if !ok {
			baseError(m, arguments{m, args.callee, results})
		}
		m.pushAll(results...)
	}}).toValue())
}

func coroutineYield(m *machine, args arguments) {
	co := m.coroutine
	if co == nil {
		m.throw(text("attempt to yield across metamethod/C-call boundary").toValue())
	}
	co.passed = args.values
	if !co.suspend(struct{}{}) {
		panic(executionEnded{})
	}
	m.pushAll(co.passed...)
}

func coroutineRunning(m *machine, _ arguments) {
	if m.coroutine == nil {
		m.push(nilValue)
	} else {
		m.push(m.coroutine.toValue())
	}
}
