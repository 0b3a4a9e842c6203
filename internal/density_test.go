package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strings"
	"testing"
)

// The limits of "one step per statement"; see CONTRIBUTING.md.
const (
	maxOperands    = 4 // Of the && and || in the condition of an if
	maxAssignments = 3
	maxComplexity  = 25
)

func TestOneStepPerStatement(t *testing.T) {
	for _, s := range readSources(t) {
		isFixture := strings.Contains(s.path, "internal/test/") || strings.Contains(s.path, "/storetest/")
		if s.test || isFixture {
			continue
		}
		for _, decl := range s.file.Decls {
			for _, problem := range findDenseCode(decl) {
				t.Errorf("%s, in %s: %s", s.path, nameOf(decl), problem)
			}
		}
	}
}

func TestDenseCodeIsFound(t *testing.T) {
	for body, want := range map[string]string{
		"if x, ok := m[k]; ok && (a || b) {}": "",
		"if err = f(); err != nil {}":         "",
		"a, b, c = 1, 2, 3":                   "",
		"_ = a || b && c":                     "parentheses",
		"if a && b && c && d && e {}":         "name the parts",
		"if n++; n > 1 {}":                    "before the if",
		"if x = f(); x > 1 {}":                "before the if",
		"a, b, c, d = 1, 2, 3, 4":             "one field",
		strings.Repeat("if a {}\n", 25):       "split the function",
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p\nfunc f() {\n"+body+"\n}", 0)
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Join(findDenseCode(file.Decls[0]), "; ")
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", body, got, want)
		}
	}
}

func nameOf(decl ast.Decl) string {
	if f, ok := decl.(*ast.FuncDecl); ok {
		return f.Name.Name
	}
	return "a declaration"
}

// findDenseCode returns advice for each place in decl that a reader would have to unpack.
func findDenseCode(decl ast.Decl) (problems []string) {
	complexity := 1
	for node := range ast.Preorder(decl) {
		switch n := node.(type) {
		case *ast.ForStmt, *ast.RangeStmt:
			complexity++
		case *ast.BinaryExpr:
			if isLogical(n) {
				complexity++
			}
			if n.Op == token.LOR && slices.ContainsFunc([]ast.Expr{n.X, n.Y}, isConjunction) {
				problems = append(problems, "put parentheses around && inside ||, or name it")
			}
		case *ast.IfStmt:
			complexity++
			if countOperands(n.Cond) > maxOperands {
				problems = append(problems, "name the parts of this long condition")
			}
			if changesState(n.Init) {
				problems = append(problems, "move the assignment or call before the if")
			}
		case *ast.AssignStmt:
			if len(n.Rhs) > maxAssignments {
				problems = append(problems, "assign one field per statement, or assign a struct")
			}
		}
	}
	if _, isFunc := decl.(*ast.FuncDecl); isFunc && complexity > maxComplexity {
		problems = append(problems, "split the function, which has too many branches")
	}
	return problems
}

func isLogical(node ast.Node) bool {
	e, ok := node.(*ast.BinaryExpr)
	return ok && (e.Op == token.LAND || e.Op == token.LOR)
}

func isConjunction(e ast.Expr) bool { return isLogical(e) && e.(*ast.BinaryExpr).Op == token.LAND }

func countOperands(condition ast.Expr) int {
	operands := 1
	for node := range ast.Preorder(condition) {
		if isLogical(node) {
			operands++
		}
	}
	return operands
}

// changesState reports whether the first statement of an if does more than declare variables or set an error.
func changesState(init ast.Stmt) bool {
	if init == nil {
		return false
	}
	assignment, isAssignment := init.(*ast.AssignStmt)
	if !isAssignment {
		return true
	}
	setsError := slices.ContainsFunc(assignment.Lhs, func(target ast.Expr) bool {
		name, isName := target.(*ast.Ident)
		return isName && strings.Contains(strings.ToLower(name.Name), "err")
	})
	return assignment.Tok != token.DEFINE && !setsError
}
