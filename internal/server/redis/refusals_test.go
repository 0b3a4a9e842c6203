package redis

import (
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	"unkai/internal/core/rediscmd"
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
	manual, err := os.ReadFile("../../../docs/REDIS.md")
	if err != nil || !strings.Contains(string(manual), "|---|\n"+table.String()+"\n") {
		t.Errorf("docs/REDIS.md must have these rows (%v):\n%s", err, &table)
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
	c.Want("SENTINEL get-master-addr-by-name m; SUBSCRIBE redisson_lock__channel", "-ERR unknown command...")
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
