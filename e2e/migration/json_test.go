package migration

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

func TestBulkChangeKeepsConcurrentWrites(t *testing.T) {
	t.Parallel()
	testenv.RequireProgram(t, "jq", "jq")
	n, dir := startTarget(t), t.TempDir()
	n.run(t, 0, "namespace set price:{ --hash-tags --yes")
	n.run(t, 0, "namespace set price:local --r 1 --w 1 --yes")
	for key := range strings.FieldsSeq("plain written deleted touched doubled {t}1 {t}2 local1 local2") {
		n.Want("SET price:"+key+" 10 EXAT 4000000000", "+OK")
	}
	export, rest, _ := strings.Cut(readRecipes(t, "reference/IMPORT.md", "### Change many keys")[0], " &&\njq")
	runRecipe(t, n, dir, export, 0)
	n.Want("INCR price:written; DEL price:deleted; PERSIST price:touched; INCRBY price:doubled 10; INCR price:{t}2; SET price:local2 11", "+OK")
	runRecipe(t, n, dir, "jq"+rest, 1, "stored 4 keys",
		"price:deleted price:doubled price:local2 price:written price:{t}2")
	n.Want("MGET price:plain price:written price:deleted price:touched price:{t}1 price:{t}2 price:local1 price:local2",
		`*[ $"20" $"11" $nil $"20" $"20" $"11" $"20" $"11" ]`)
	n.Want("EXPIRETIME price:plain", ":4000000000")
	n.Want("EXPIRETIME price:touched", ":-1")

	runRecipe(t, n, dir, `unkai export price:plain | jq -c '.expires = 4000000001' | unkai import json - --if-unchanged`, 0)
	n.Want("EXPIRETIME price:plain", ":4000000001")
	runRecipe(t, n, dir, `echo '{"key":"price:plain","value":"0"}' | unkai import json - --if-unchanged`, 1,
		"cas: missing")

	runRecipe(t, n, dir, "unkai import json prices.jsonl --keep-existing", 0, "stored 1 key")
	n.Want("MGET price:deleted price:written", `*[ $"10" $"11" ]`)
}

func TestOtherProgramsCanEditCollections(t *testing.T) {
	t.Parallel()
	testenv.RequireProgram(t, "jq", "jq")
	n, dir := startTarget(t), t.TempDir()
	n.Want("HSET h a 1; RPUSH l a a; SADD s a; ZADD z 1 a -inf b", ":2")
	const edit = `if (.value | type) == "object" then .value.c = 0 else .value += ["c"] end`
	runRecipe(t, n, dir, "unkai export | jq -c '"+edit+"' | unkai import json - --if-unchanged", 0, "stored 4 keys")
	n.Want("HGETALL h", `*[ $"a" $"1" $"c" $"0" ]`)
	n.Want("LRANGE l 0 -1", `*[ $"a" $"a" $"c" ]`)
	n.Want("SISMEMBER s c", ":1")
	n.Want("ZRANGE z 0 -1", `*[ $"b" $"c" $"a" ]`)

	// An export of release 0.8.0 has the internal encoding.
	runRecipe(t, n, dir, `echo '{"key":"old","value":"\u0001f\u0001v","flags":1380471601}' | unkai import json -`, 0)
	n.Want("HGET old f", `$"v"`)

	consul := harness.WriteTempConfig(t, "consul.json", `[{"key":"config","flags":0,"value":"b24="}]`)
	advice := n.run(t, 1, "import json "+consul, "Consul")
	filter, _, _ := strings.Cut(advice[strings.LastIndex(advice, "jq -c '"):], "}'")
	runRecipe(t, n, dir, filter+"}' "+consul+" | unkai import json -", 0)
	n.Want("GET config", `$"on"`)
}

func TestExportKeepsItsFileAfterALargeDrop(t *testing.T) {
	t.Parallel()
	n := startTarget(t)
	for _, flags := range []string{"", " --format redis"} {
		file := filepath.Join(t.TempDir(), "keys")
		command := "export --output " + file + flags
		expectKey := func(want bool) {
			t.Helper()
			if text, err := os.ReadFile(file); err != nil || strings.Contains(string(text), "precious") != want {
				t.Errorf("the file has %q (error: %v)", text, err)
			}
		}
		n.Want("SET precious 1; SET b DEL; SET c 1; SET d 1", "+OK")
		n.run(t, 0, command)
		n.Want("DEL d", ":1")
		n.run(t, 0, command)
		n.Want("DEL precious c", ":2")
		n.run(t, 1, command, "there were 3, and there are 1", "--allow-shrink")
		expectKey(true)
		n.run(t, 0, command+" --allow-shrink")
		expectKey(false)
	}
}

func TestExportRejectsAnEmptyPrefix(t *testing.T) {
	t.Parallel()
	runRecipe(t, startTarget(t), t.TempDir(), `unkai export "$TENANT"`, 2, "omit it")
}

func TestConversionDeletesOnlyWhatItHasSaved(t *testing.T) {
	t.Parallel()
	n, dir := startTarget(t), t.TempDir()
	recipe := readRecipes(t, "REDIS.md", "### Convert existing keys")[0]
	n.Want("SET limit:{a}1 1; SET limit:{a}2 2", "+OK")
	runRecipe(t, n, dir, strings.Replace(recipe, "--output ", "--output missing/", 1), 1)
	runRecipe(t, n, dir, recipe, 0, "stored 2 keys")

	n.Want("DEL limit:{a}2", ":1") // As if the import had stopped
	runRecipe(t, n, dir, recipe, 1)
	runRecipe(t, n, dir, "unkai import json keys.jsonl", 0, "stored 1 key")
}
