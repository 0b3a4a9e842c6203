package cli

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// logMessage is a call that logs a warning or an error.
type logMessage struct {
	level, text string
	attributes  []string
	hints       []string // alternatives
}

func generateLogMessages(t *testing.T) string {
	rows := map[string][]string{}
	err := filepath.WalkDir("..", func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		for _, m := range findLogMessages(t, dir) {
			rows[m.level] = append(rows[m.level], formatRow(formatCode(m.text), formatCode(m.attributes...), formatText(strings.Join(m.hints, ". Or: "))))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	page := ""
	for _, level := range []string{"Errors", "Warnings"} {
		slices.SortFunc(rows[level], func(a, b string) int {
			return cmp.Or(cmp.Compare(strings.ToLower(a), strings.ToLower(b)), cmp.Compare(a, b))
		})
		page += formatHeader(level, "Message", "Attributes", "Hint") + strings.Join(slices.Compact(rows[level]), "")
	}
	return page
}

// findLogMessages returns the warnings and errors that the package in dir logs.
func findLogMessages(t *testing.T, dir string) (messages []logMessage) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	positions, names := token.NewFileSet(), definitions{}
	var files []*ast.File
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
		names.add(file)
	}
	for _, file := range files {
		ast.PreorderStack(file, nil, func(n ast.Node, stack []ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			level, args := splitLogCall(call, stack[1])
			if level == "" {
				return true
			}
			m, ok := names.parseMessage(level, args)
			if !ok {
				t.Errorf("%s: a log message and its hint must be constants, so that users can look them up", positions.Position(call.Pos()))
			}
			messages = append(messages, m)
			return true
		})
	}
	return messages
}

// warnWrappers names the methods that log a warning with a rate limit.
var warnWrappers = []string{"warn", "logWarning", "LogWarning"}

// splitLogCall returns the level of a call in the declaration decl, and its arguments from the
// message on. The level is empty unless the call logs a warning or an error.
func splitLogCall(call *ast.CallExpr, decl ast.Node) (level string, args []ast.Expr) {
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || len(call.Args) == 0 {
		return "", nil
	}
	if f, ok := decl.(*ast.FuncDecl); ok && slices.Contains(warnWrappers, f.Name.Name) && f.Recv != nil {
		return "", nil // a rate-limiting wrapper, whose callers supply the message
	}
	onLogger := strings.Contains(strings.ToLower(types.ExprString(method.X)), "log")
	switch name := method.Sel.Name; {
	case name == "Warn":
		return "Warnings", call.Args
	case name == "Error" && onLogger:
		return "Errors", call.Args
	case slices.Contains(warnWrappers, name):
		// Some wrappers take other arguments before the message.
		first := slices.IndexFunc(call.Args, func(e ast.Expr) bool { _, ok := e.(*ast.BasicLit); return ok })
		return "Warnings", call.Args[max(first, 0):]
	case name == "Log" && onLogger && len(call.Args) > 2 && mentions(decl, "LevelError"):
		return "Errors", call.Args[2:]
	case name == "Log" && onLogger && len(call.Args) > 2 && mentions(decl, "LevelWarn"):
		return "Warnings", call.Args[2:]
	}
	return "", nil
}

func mentions(root ast.Node, name string) bool {
	for n := range ast.Preorder(root) {
		if id, ok := n.(*ast.Ident); ok && id.Name == name {
			return true
		}
	}
	return false
}

// definitions maps the name of a constant to its value, and the name of a function to the
// expressions that it returns.
type definitions map[string][]ast.Expr

func (d definitions) add(file *ast.File) {
	ast.PreorderStack(file, nil, func(n ast.Node, stack []ast.Node) bool {
		switch n := n.(type) {
		case *ast.ValueSpec:
			if stack[len(stack)-1].(*ast.GenDecl).Tok == token.CONST {
				for i, value := range n.Values {
					d[n.Names[i].Name] = append(d[n.Names[i].Name], value)
				}
			}
		case *ast.ReturnStmt:
			if f, ok := stack[1].(*ast.FuncDecl); ok {
				d[f.Name.Name+"()"] = append(d[f.Name.Name+"()"], n.Results...)
			}
		}
		return true
	})
}

// evaluate returns the strings that e can be, or nil if they are not known.
func (d definitions) evaluate(e ast.Expr) (values []string) {
	name := ""
	switch e := e.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return []string{text}
		}
	case *ast.BinaryExpr:
		for _, x := range d.evaluate(e.X) {
			for _, y := range d.evaluate(e.Y) {
				values = append(values, x+y)
			}
		}
	case *ast.Ident:
		name = e.Name
	case *ast.CallExpr:
		if method, ok := e.Fun.(*ast.SelectorExpr); ok && strings.HasSuffix(method.Sel.Name, "Hint") {
			name = method.Sel.Name + "()"
		}
	}
	for _, definition := range d[name] {
		values = append(values, d.evaluate(definition)...)
	}
	return values
}

// parseMessage interprets the arguments of a log call: the message, then keys and values.
func (d definitions) parseMessage(level string, args []ast.Expr) (m logMessage, ok bool) {
	text := d.evaluate(args[0])
	if len(text) != 1 {
		return m, false
	}
	m = logMessage{level: level, text: text[0]}
	for i := 1; i+1 < len(args); i += 2 {
		key := d.evaluate(args[i])
		if !slices.Equal(key, []string{"hint"}) {
			m.attributes = append(m.attributes, key...)
		} else if m.hints = d.evaluate(args[i+1]); m.hints == nil {
			return m, false
		}
	}
	return m, true
}
