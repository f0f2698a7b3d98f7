package mutants

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// switchVariable is the environment variable that names the mutant that a combined build runs.
const switchVariable = "PLANTED_MUTANT"

// Combine returns copies of the mutants that share one build, because compiling the simulator takes
// many times longer than catching a typical bug. The build's files go in dir, which must outlive
// the copies. They must not be run concurrently.
//
// A changed function gets a mutated twin, which it calls if switchVariable names that mutant. A
// patch that is stale, or changes more than the bodies of functions, keeps a build of its own.
func Combine(root, dir string, all []Mutant) ([]Mutant, error) {
	var combined []int
	twins := map[string][]twin{} // by file name
	for i, m := range all {
		found, ok := m.twins(root, i)
		if !ok {
			continue
		}
		combined = append(combined, i)
		for _, t := range found {
			twins[t.file] = append(twins[t.file], t)
		}
	}

	changed := map[string][]byte{}
	for name, twins := range twins { // order-free: builds a map
		f, err := readGoFile(root, name)
		if err != nil {
			return nil, err
		}
		insertions := []insertion{{f.Name.End(), `; import _os "os"`}}
		for _, t := range twins {
			insertions = append(insertions, t.call, insertion{f.FileEnd, t.declarations})
		}
		changed[name] = insert(f.text, f.FileStart, insertions)
	}
	overlay, err := writeOverlay(root, dir, changed)
	if err != nil {
		return nil, err
	}
	all = slices.Clone(all)
	for _, i := range combined {
		all[i].sharedOverlay = overlay
	}
	return all, nil
}

// twin is the mutated copy of one function.
type twin struct {
	file         string
	call         insertion // at the top of the original function
	declarations string    // the copy and its switch
}

// twins returns a twin for each function that the patch changes, or false if they would not amount
// to the patch. id tells them from the twins of other mutants.
func (m Mutant) twins(root string, id int) (twins []twin, ok bool) {
	mutated, err := m.Mutated(root)
	if err != nil {
		return nil, false // its own build reports this error, and those below
	}
	for _, name := range m.Files() {
		before, err := readGoFile(root, name)
		if err != nil {
			return nil, false
		}
		after, err := parseGoFile(name, mutated[name])
		if err != nil || !slices.Equal(before.outline(), after.outline()) {
			return nil, false
		}
		for i, decl := range before.Decls {
			changed := after.Decls[i]
			if before.between(decl.Pos(), decl.End()) == after.between(changed.Pos(), changed.End()) {
				continue
			}
			suffix := fmt.Sprintf("_mutant%d_%d", id, len(twins))
			fn := changed.(*ast.FuncDecl) // the outlines are equal
			call, ok := tailCall(fn, suffix)
			if !ok {
				return nil, false
			}
			top := decl.(*ast.FuncDecl).Body.Lbrace + 1
			renamed := after.between(fn.Pos(), fn.Name.End()) + suffix + after.between(fn.Name.End(), fn.End())
			twins = append(twins, twin{
				file: name,
				call: insertion{top, fmt.Sprintf(" if %s { %s };", suffix, call)},
				declarations: fmt.Sprintf("\nvar %s = _os.Getenv(%q) == %q\n%s\n",
					suffix, switchVariable, m.Name, renamed),
			})
		}
	}
	return twins, true
}

// tailCall returns the statements with which fn passes its call to the function whose name has the
// suffix. It returns false if fn is generic, or its receiver or a parameter has no name.
func tailCall(fn *ast.FuncDecl, suffix string) (string, bool) {
	receiver, args := fieldNames(fn.Recv), fieldNames(fn.Type.Params)
	if fn.Type.TypeParams != nil || slices.Contains(receiver, "_") || slices.Contains(args, "_") {
		return "", false
	}
	if params := fn.Type.Params.List; len(params) > 0 {
		if _, variadic := params[len(params)-1].Type.(*ast.Ellipsis); variadic {
			args[len(args)-1] += "..."
		}
	}
	callee := strings.Join(append(receiver, fn.Name.Name+suffix), ".")
	call := callee + "(" + strings.Join(args, ", ") + ")"
	if fn.Type.Results == nil {
		return call + "; return", true
	}
	return "return " + call, true
}

// fieldNames returns the names in a list, which may be nil, with "_" for those that are left out.
func fieldNames(fields *ast.FieldList) (names []string) {
	if fields == nil {
		return nil
	}
	for _, field := range fields.List {
		if len(field.Names) == 0 {
			names = append(names, "_")
		}
		for _, name := range field.Names {
			names = append(names, name.Name)
		}
	}
	return names
}

// goFile is a parsed file with its text.
type goFile struct {
	*ast.File
	text []byte
}

func readGoFile(root, name string) (goFile, error) {
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		return goFile{}, err
	}
	return parseGoFile(name, text)
}

func parseGoFile(name string, text []byte) (goFile, error) {
	f, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
	return goFile{f, text}, err
}

func (f goFile) between(from, to token.Pos) string {
	return string(f.text[from-f.FileStart : to-f.FileStart])
}

// outline returns the file's declarations, without the bodies of functions.
func (f goFile) outline() (declarations []string) {
	for _, decl := range f.Decls {
		end := decl.End()
		if fn, ok := decl.(*ast.FuncDecl); ok {
			end = fn.Type.End()
		}
		declarations = append(declarations, f.between(decl.Pos(), end))
	}
	return declarations
}
