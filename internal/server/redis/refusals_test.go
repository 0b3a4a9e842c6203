package redis

import (
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	"unkai/internal/core/rediscmd"
	"unkai/internal/server/frontend"
)

func TestRefusalsAreCounted(t *testing.T) {
	s := newTestServer(t)
	c := s.dial()
	c.Want("PUBLISH a b; publish a b; s3cret; CLIENT TRACKING on; MSET a 1 b 2; MULTI; SETRANGE k 9000000 v; EXEC; "+
		"EVAL redis.call('scan',0) 0; EVAL redis.call('get','a');return(redis.call('get','b')) 0; SETEX k 9 "+strings.Repeat("v", 2<<20)+"; "+
		"EVAL pcall(string.dump) 0; COMMAND DOCS; GET; INCRBY k x; PING", "+PONG")
	got := map[string]int64{}
	for _, r := range s.front.Refusals() {
		got[r.Command+" "+r.Reason] = r.Count
	}
	want := map[string]int64{
		"publish unknown_command":         2,
		"other unknown_command":           1,
		"client|tracking unknown_command": 1,
		"mset crossslot":                  1,
		"exec too_large":                  1,
		"scan unknown_in_script":          1,
		"eval crossslot_atomic":           1,
		"eval missing_in_script":          1,
		"setex too_large":                 1,
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if info := c.Do("INFO"); !strings.Contains(info, `\nerrorstat_refused_publish_unknown_command:count=2\r\n`) {
		t.Errorf("INFO is %s", info)
	}
	if refusals := fmt.Sprint(s.front.Refusals()); !strings.Contains(refusals, "--redis-non-atomic") {
		t.Errorf("the refusals lack a remedy: %s", refusals)
	}
	for i := range 26 * 26 {
		c.Do(fmt.Sprintf("%c%c", 'a'+i/26, 'a'+i%26))
	}
	if n := len(s.front.Refusals()); n > 100 {
		t.Errorf("clients created %d entries", n)
	}
}

func TestManualListsCommands(t *testing.T) {
	var table strings.Builder
	for _, group := range rediscmd.Groups {
		table.WriteString("| " + group.Title + " |")
		for _, cmd := range group.Commands {
			table.WriteString(" `" + strings.ToUpper(strings.TrimSpace(cmd.Name+" "+strings.Join(cmd.Subcommands, "/"))) + "`")
		}
		table.WriteString(" |\n")
	}
	manual, err := os.ReadFile("../../../docs/reference/REDIS-PROTOCOL.md")
	if err != nil || !strings.Contains(string(manual), "|---|\n"+table.String()+"\n") {
		t.Errorf("docs/reference/REDIS-PROTOCOL.md must have these rows (%v):\n%s", err, &table)
	}
}

func TestProbesOfStackExchangeAreNoRefusals(t *testing.T) {
	s := newTestServer(t)
	c := s.dial()
	c.Want("SENTINEL MASTERS; SUBSCRIBE __Booksleeve_MasterChanged", "-ERR unknown command...")
	c.Want("SET lock token; DELEX lock IFEQ token", ":1")
	if refusals := s.front.Refusals(); len(refusals) > 0 {
		t.Errorf("got %v", refusals)
	}
	c.Want("SENTINEL get-master-addr-by-name m; SUBSCRIBE redisson_lock__channel",
		"-UNSUPPORTED ERR unknown command...")
	if refusals := s.front.Refusals(); len(refusals) != 2 {
		t.Errorf("got %v, want two", refusals)
	}
}

func TestClusterCommandsReportStandaloneServer(t *testing.T) {
	s := newTestServer(t)
	c := s.dial()
	for _, request := range []string{"CLUSTER INFO", "READONLY", "READWRITE", "ASKING"} {
		c.Want(request, "-ERR This instance has cluster support disabled")
	}
	if refusals := s.front.Refusals(); len(refusals) > 0 {
		t.Errorf("got %v", refusals)
	}
}

// phpredis returns the same for a plain ERR as for a miss.
func TestEveryRefusalHasACodeAndIsCounted(t *testing.T) {
	for _, request := range []string{
		"PUBLISH a b", "BLPOP a 0", "CLIENT LIST", "MULTI; KEYS *", "FLUSHDB", "FLUSHALL",
		"EVAL while(1)do(tostring)(1)end 0", "MSET a 1 b 2",
	} {
		s := newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.DisableFlushAll = true })
		code := "-UNSUPPORTED ERR ..."
		if strings.HasPrefix(request, "MSET") {
			code = "-CROSSSLOT ..."
		}
		s.dial().Want(request, code)
		if refusals := s.front.Refusals(); len(refusals) != 1 || refusals[0].Count != 1 {
			t.Errorf("%s: counted %v", request, refusals)
		}
	}
}

func TestNewerOptions(t *testing.T) {
	c := newTestServer(t).dial()
	c.Want("SET k a IFNE x; SET k b IFNE a; GET k", `$"a"`)
	digest := strings.Trim(c.Do("DIGEST", "k"), `$"`)
	c.Want("SET k b IFDNE "+digest, "$nil")
	c.Want("SET k b IFDEQ "+digest, "+OK")
	c.Want("SET k c IFDEQ "+digest, "$nil")
	c.Want("SET absent c IFDEQ "+digest, "$nil")
	c.Want("SET k c IFDEQ short", "-ERR must be exactly...")
	c.Want("SET k c IFNE a NX", "-ERR syntax error")
	c.Want("ZADD z 1 a 2.5 b; ZRANK z b WITHSCORE", `*[ :1 $"2.5" ]`)
	c.Want("ZREVRANK z b withscore", `*[ :0 $"2.5" ]`)
	c.Want("ZRANK z c WITHSCORE", "*nil")
	c.Want("ZRANK z a WITHSCORES", "-ERR syntax error")
	c.Want("ZSCAN z 0 NOSCORES MATCH b", `*[ $"0" *[ $"b" ] ]`)
	c.Want("HSET h novalues v; HSCAN h 0 MATCH novalues NOVALUES", `*[ $"0" *[ $"novalues" ] ]`)
	c.Want("SCAN 0 NOVALUES", "-ERR syntax error")
}
