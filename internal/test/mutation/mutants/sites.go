package main

import (
	"context"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// scope lists the packages that keep data safe.
var scope = []string{
	"./internal/core/round", "./internal/core/register", "./internal/core/causal", "./internal/core/purge",
	"./internal/core/topology",
	"./internal/datapath/coordinator", "./internal/datapath/eventual", "./internal/datapath/replica",
	"./internal/datapath/handover", "./internal/datapath/sweep",
	"./internal/replication/...", "./internal/cluster/recovery", "./internal/backup/...", "./internal/store/disk/...",
}

// An operator is a kind of mutation.
type operator string

const (
	negate       operator = "negate"   // inverts the condition of an if or a case
	dropOperand  operator = "operand"  // ignores the value of an operand of && or ||
	moveBoundary operator = "boundary" // exchanges < and <=, or > and >=
	removeCall   operator = "call"     // skips a call whose result is unused or is only an error
	removeLock   operator = "lock"     // skips a Lock, and the function's Unlock calls on the same mutex
)

var operators = []operator{negate, dropOperand, moveBoundary, removeCall, removeLock}

// A site is a place where an operator applies.
type site struct {
	// id consists of the file, the function, the operator and the expression, so most edits leave it unchanged.
	id       string
	file     string // relative to the module
	line     int
	operator operator
	wrappers []wrapper
}

// A wrapper surrounds a range of a source file with text. In that text, @ stands for the mutant's number.
type wrapper struct {
	start, end    int
	before, after string
	// comparison is the range of an operator that becomes a comma. It is empty in most wrappers.
	comparison [2]int
}

// findSites returns all sites in the packages of a module.
func findSites(ctx context.Context, root string, patterns []string) ([]site, error) {
	const format = "{{.ImportPath}}\t{{.Export}}\t{{.DepOnly}}\t{{.Dir}}\t{{join .GoFiles \" \"}}"
	listing, err := runGo(ctx, root, append([]string{"list", "-export", "-deps", "-f", format}, patterns...)...)
	if err != nil {
		return nil, err
	}
	exports := map[string]string{}
	files := token.NewFileSet()
	openExport := func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }
	config := types.Config{Importer: importer.ForCompiler(files, "gc", openExport)}
	var sites []site
	for line := range strings.Lines(listing) { // A package follows its dependencies
		fields := strings.Split(line, "\t")
		path, isDependency, dir := fields[0], fields[2] == "true", fields[3]
		exports[path] = fields[1]
		if isDependency {
			continue
		}
		var parsed []*ast.File
		for name := range strings.FieldsSeq(fields[4]) {
			file, err := parser.ParseFile(files, filepath.Join(dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				return nil, err
			}
			parsed = append(parsed, file)
		}
		info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{}}
		if _, err := config.Check(path, files, parsed, info); err != nil {
			return nil, err
		}
		for _, file := range parsed {
			name, err := filepath.Rel(root, files.File(file.Pos()).Name())
			if err != nil {
				return nil, err
			}
			f := finder{name: name, file: files.File(file.Pos()), info: info, occurrences: map[string]int{}}
			sites = append(sites, f.find(file)...)
		}
	}
	return sites, nil
}

// A finder collects the sites of one file.
type finder struct {
	name        string
	file        *token.File
	info        *types.Info
	function    *ast.FuncDecl
	occurrences map[string]int
	statements  map[*ast.CallExpr]bool // calls that are a whole statement
	sites       []site
}

func (f *finder) find(file *ast.File) []site {
	f.statements = map[*ast.CallExpr]bool{}
	for _, declaration := range file.Decls {
		if function, ok := declaration.(*ast.FuncDecl); ok && function.Body != nil {
			f.function = function
			ast.Inspect(function.Body, f.visit)
		}
	}
	return f.sites
}

func (f *finder) visit(node ast.Node) bool {
	if expr, ok := node.(ast.Expr); ok && f.info.Types[expr].Value != nil {
		return false // A constant
	}
	switch n := node.(type) {
	case *ast.IfStmt:
		if strings.Contains(types.ExprString(n.Cond), "invariants.Enabled") {
			return false // Releases do not contain this code
		}
		f.addNegation(n.Cond)
	case *ast.SwitchStmt:
		if n.Tag == nil {
			for _, clause := range n.Body.List {
				for _, condition := range clause.(*ast.CaseClause).List {
					f.addNegation(condition)
				}
			}
		}
	case *ast.BinaryExpr:
		f.addBinary(n)
	case *ast.GoStmt:
		f.statements[n.Call] = true
	case *ast.CallExpr:
		if f.packageOf(n) == "log/slog" {
			return false
		}
		f.addErrorCall(n)
	}
	for _, statement := range statementsOf(node) {
		f.addStatement(statement)
	}
	return true
}

func (f *finder) add(op operator, node ast.Node, text string, wrappers ...wrapper) {
	function := f.function.Name.Name
	if f.function.Recv != nil {
		function = strings.TrimPrefix(types.ExprString(f.function.Recv.List[0].Type), "*") + "." + function
	}
	id := fmt.Sprintf("%s %s %s: %s", strings.TrimPrefix(f.name, "internal/"), function, op, text)
	f.occurrences[id]++
	if n := f.occurrences[id]; n > 1 {
		id += fmt.Sprintf(" #%d", n)
	}
	f.sites = append(f.sites, site{id, f.name, f.file.Line(node.Pos()), op, wrappers})
}

func (f *finder) wrap(node ast.Node, before, after string) wrapper {
	return wrapper{start: f.file.Offset(node.Pos()), end: f.file.Offset(node.End()), before: before, after: after}
}

func (f *finder) addNegation(condition ast.Expr) {
	if f.info.Types[condition].Value == nil {
		f.add(negate, condition, types.ExprString(condition), f.wrap(condition, "mutantswitch.Negate(@, ", ")"))
	}
}

var comparisons = map[token.Token]string{
	token.LSS: "Less", token.LEQ: "LessOrEqual", token.GTR: "Greater", token.GEQ: "GreaterOrEqual",
}

func (f *finder) addBinary(n *ast.BinaryExpr) {
	if name, ok := comparisons[n.Op]; ok {
		w := f.wrap(n, "mutantswitch."+name+"(@, ", ")")
		w.comparison = [2]int{f.file.Offset(n.OpPos), f.file.Offset(n.OpPos) + len(n.Op.String())}
		f.add(moveBoundary, n, types.ExprString(n), w)
	}
	if n.Op != token.LAND && n.Op != token.LOR {
		return
	}
	for _, operand := range []ast.Expr{n.X, n.Y} {
		if inner, ok := operand.(*ast.BinaryExpr); ok && inner.Op == n.Op {
			continue // The operands of a chain are dropped one at a time
		}
		force := fmt.Sprintf("mutantswitch.Force(@, %t, ", n.Op == token.LAND)
		f.add(dropOperand, operand, types.ExprString(operand), f.wrap(operand, force, ")"))
	}
}

// addErrorCall adds a call that returns only an error. The mutant returns nil instead.
func (f *finder) addErrorCall(call *ast.CallExpr) {
	returnsError := types.Identical(f.info.TypeOf(call), types.Universe.Lookup("error").Type())
	buildsError := slices.Contains([]string{"errors", "fmt"}, f.packageOf(call))
	if returnsError && !buildsError && !f.statements[call] {
		skip := f.wrap(call, "mutantswitch.Call(@, func() error { return ", " })")
		f.add(removeCall, call, types.ExprString(call), skip)
	}
}

var unlocks = map[string]string{"Lock": "Unlock", "RLock": "RUnlock"}

func (f *finder) addStatement(statement ast.Stmt) {
	call := callOf(statement)
	if call == nil {
		return
	}
	f.statements[call] = true
	callee := types.ExprString(call.Fun)
	receiver, method := "", callee
	if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
		receiver, method = types.ExprString(selector.X), selector.Sel.Name
	}
	isUnlock := method == "Unlock" || method == "RUnlock"
	if isUnlock || callee == "panic" || f.packageOf(call) == "log/slog" {
		return
	}
	skip := func(s ast.Stmt) wrapper { return f.wrap(s, "if !mutantswitch.Skip(@) { ", " }") }
	if unlocks[method] == "" {
		f.add(removeCall, call, types.ExprString(call), skip(statement))
		return
	}
	// Without its Lock, an Unlock would crash any test. The mutant therefore skips every use of the mutex in the
	// function, and only the first Lock is a site.
	var wrappers []wrapper
	var uses []token.Pos
	ast.Inspect(f.function, func(node ast.Node) bool {
		for _, other := range statementsOf(node) {
			otherCall := callOf(other)
			if otherCall == nil {
				continue
			}
			if name := types.ExprString(otherCall.Fun); name == callee || name == receiver+"."+unlocks[method] {
				wrappers = append(wrappers, skip(other))
				if name == callee {
					uses = append(uses, other.Pos())
				}
			}
		}
		return true
	})
	if statement.Pos() == slices.Min(uses) {
		f.add(removeLock, call, types.ExprString(call), wrappers...)
	}
}

// packageOf returns the import path of the package that declares the called function or method, if the call has a
// selector.
func (f *finder) packageOf(call *ast.CallExpr) string {
	selector, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return ""
	}
	if object := f.info.Uses[selector.Sel]; object != nil && object.Pkg() != nil {
		return object.Pkg().Path()
	}
	return ""
}

func statementsOf(node ast.Node) []ast.Stmt {
	switch n := node.(type) {
	case *ast.BlockStmt:
		return n.List
	case *ast.CaseClause:
		return n.Body
	case *ast.CommClause:
		return n.Body
	}
	return nil
}

// callOf returns the call that a statement makes or defers, or nil.
func callOf(statement ast.Stmt) *ast.CallExpr {
	switch s := statement.(type) {
	case *ast.DeferStmt:
		return s.Call
	case *ast.ExprStmt:
		call, _ := s.X.(*ast.CallExpr)
		return call
	}
	return nil
}
