package redistest

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
)

// This file generates the random requests of a Comparison. A template is a command with placeholders, which start
// with $. Their expansions include invalid arguments, so that errors are compared too.
// A Comparison sends the same requests to Unkai and to Redis.

// keyTemplates generate the commands with one key. generator.expand defines the placeholders.
var keyTemplates = strings.Split(
	"GET $key,SET $key $value,set $key $int,SET $key $value $option,SET $key $value $option $option,"+
		"SET $key $value $option $option $option,SETNX $key $value,SETEX $key $s $value,PSETEX $key $ms $value,"+
		"SETEX $key $bad $value,MSET $key $value,MSETNX $key $value $key $value,MGET $key $key,GETSET $key $value,"+
		"GETDEL $key,GETEX $key,GETEX $key $option,GETEX $key $option $option,APPEND $key $value,STRLEN $key,"+
		"GETRANGE $key $index $index,SETRANGE $key $index $value,INCR $key,Decr $key,INCRBY $key $int,DECRBY $key $int,"+
		"INCRBYFLOAT $key $float,DEL $key,DEL $key $key,UNLINK $key,EXISTS $key $key,TOUCH $key,TYPE $key,RENAME $key $key,RENAMENX $key $key,"+
		"EXPIRE $key $s,EXPIRE $key $bad,EXPIRE $key $s $if,PEXPIRE $key $ms $if $if,PEXPIRE $key $bad $if,"+
		"EXPIREAT $key $at,PEXPIREAT $key $msat $if,TTL $key,PTTL $key,EXPIRETIME $key,PEXPIRETIME $key,PERSIST $key,"+
		"HSET $key $field $int,HSET $key $field $value $field $value,HMSET $key $field $value,HMSET $key $field $value $field,"+
		"HSETNX $key $field $value,HDEL $key $field $field,HINCRBY $key $field $int,HINCRBYFLOAT $key $field $float,"+
		"HGET $key $field,HMGET $key $field $field $field,HGETALL $key,HKEYS $key,HVALS $key,HLEN $key,"+
		"HRANDFIELD $key 99,HRANDFIELD $key 99 WITHVALUES,HRANDFIELD $key 1 x,HEXISTS $key $field,HSTRLEN $key $field,HSCAN $key 0 MATCH $pattern", ",")

// collectionTemplates generate the commands of each type. Random choices have only one possible result.
var collectionTemplates = [][]string{
	strings.Split("LPUSH $key $field $value,RPUSH $key $field $field $field,RPUSH $key $field $value,LPUSHX $key $field,RPUSHX $key $field,"+
		"LPOP $key,RPOP $key,LPOP $key $index,RPOP $key $index,LPOP $key 1 1,LSET $key $index $value,LINSERT $key BEFORE $field $value,"+
		"LINSERT $key after $field $field,LINSERT $key $end a b,LREM $key $index $field,LTRIM $key $index $index,LLEN $key,"+
		"LMOVE $key $key $end $end,RPOPLPUSH $key $key,LINDEX $key $index,LINDEX $key $int,LRANGE $key $index $index,LRANGE $key $int $int,"+
		"LRANGE $key 0 -1,LPOS $key $field,LPOS $key $field $search,LPOS $key $field $search $search", ","),
	strings.Split("SADD $key $field,SADD $key $field $value $field,SREM $key $field $field $value,SCARD $key,SISMEMBER $key $field,"+
		"SMISMEMBER $key $field $value $field,SMEMBERS $key,SUNION $key $key,SSCAN $key 0 MATCH $pattern COUNT 999,SPOP $key 99,SPOP $key $bad,SPOP $key 1 1,"+
		"SRANDMEMBER $key 99,SRANDMEMBER $key 0,SRANDMEMBER $key x,SRANDMEMBER $key 1 1", ","),
	strings.Split("ZADD $key $score $field,ZADD $key 1 $value 2 $field $score $field,ZADD $key $zadd $score $field,"+
		"ZADD $key $zadd $zadd $score $field,ZADD $key CH $zadd $score $field $score $field,ZADD $key 1 a 2,ZINCRBY $key $score $field,"+
		"ZREM $key $field $field,ZREMRANGEBYRANK $key $index $index,ZREMRANGEBYSCORE $key $bound $bound,ZPOPMIN $key,ZPOPMAX $key,"+
		"ZPOPMIN $key $index,ZPOPMAX $key $index,ZCARD $key,ZCOUNT $key $bound $bound,ZSCORE $key $field,ZMSCORE $key $field $value $field,"+
		"ZRANK $key $field,ZREVRANK $key $field,ZRANGE $key 0 -1 WITHSCORES,ZRANGE $key $index $index $range $range,"+
		"ZRANGE $key $bound $bound BYSCORE $range $range,ZREVRANGE $key $index $index $range,ZRANGEBYSCORE $key $bound $bound $range,"+
		"ZRANGEBYSCORE $key -inf inf $range $range,ZREVRANGEBYSCORE $key inf $bound $range,ZRANDMEMBER $key 99 WITHSCORES,"+
		"ZRANDMEMBER $key 0,ZRANDMEMBER $key 1 x,ZSCAN $key 0 MATCH $pattern", ","),
	// Ranges of members are defined only if all scores are equal.
	strings.Split("ZADD $key 0 $field 0 $field 0 $value,ZLEXCOUNT $key $lex $lex,ZRANGEBYLEX $key $lex $lex $range,"+
		"ZREVRANGEBYLEX $key $lex $lex $range,ZRANGE $key $lex $lex BYLEX $range $range,ZREMRANGEBYLEX $key $lex $lex", ","),
	strings.Split("SADD $key a,SPOP $key,SRANDMEMBER $key,SRANDMEMBER $key -3,ZADD $key $score a,ZPOPMIN $key,ZRANDMEMBER $key,"+
		"ZRANDMEMBER $key -2 WITHSCORES", ","),
}

// placeholders lists the expansions of the placeholders in collectionTemplates.
var placeholders = map[string][]string{
	"$end":    {"LEFT", "right", "left", "RIGHT", "up"},
	"$search": {"RANK $index", "COUNT $index", "MAXLEN $index", "COUNT"},
	"$score":  {"0", "1", "2", "-1.5", "0.1", "1e30", "1e-7", "1700000000123456", "+inf", "-Infinity", "nan", "1e999", "1_0"},
	"$bound":  {"-inf", "+inf", "(-inf", "0", "1", "(1", "2", "(2", "0.1", "(", "x"},
	"$lex":    {"-", "+", "[a", "(a", "[b", "(b", "[", "(c", "a", "+a"},
	"$zadd":   {"NX", "XX", "GT", "lt", "CH", "INCR"},
	"$range":  {"", "", "WITHSCORES", "REV", "BYSCORE", "LIMIT $index $index", "LIMIT 1 2", "LIMIT 1"},
}

var multiKeyTemplates = []string{"MGET a b $key", "DEL a $key", "EXISTS a b $key", "MSET a $value $key $value", "PING", "ECHO $value", "SELECT $index"}

var otherTemplates = []string{
	"SELECT $index", "SELECT 0", "SELECT 0", "DBSIZE", "KEYS $pattern", "FLUSHDB", "FLUSHALL $value", "EXEC", "DISCARD", "UNWATCH",
	"GET", "TTL a b", "MSET a b c", "PING a b", "CLIENT SETNAME $value", "CLIENT GETNAME", "HELLO 4", "AUTH default x", "SCAN x", "SCAN 0 COUNT 0",
	"RENAME a $key", "RENAME $key b", "RENAMENX $key a", "RENAMENX b $key",
	"EVAL return(KEYS) $index a b", "EVALSHA 0000000000000000000000000000000000000000 0",
}

// groupKeys have one hash tag. The keys a and b of the templates become the first two.
var groupKeys = []string{"{t}a", "t", "c*{t}\r\n{x}"}

// generator expands templates at random.
type generator struct {
	*rand.Rand
	key       string   // The expansion of $key in the current request or transaction
	templates []string // Of most commands
	// isGrouped makes each $key any of groupKeys, and puts all other keys into that group too.
	isGrouped bool
}

func (g *generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

func (g *generator) expand(template string) (args []string) {
	for word := range strings.FieldsSeq(template) {
		if choices, ok := placeholders[word]; ok {
			args = append(args, g.expand(g.pick(choices...))...)
			continue
		}
		// Times are far apart, so that the servers' clocks do not affect a comparison.
		seconds := 20_000_000 + g.Int64N(2_000_000_000)
		switch word {
		case "$option":
			args = append(args, g.expand(g.pick("NX", "xx", "GET", "KEEPTTL", "PERSIST", "EX $s", "PX $ms", "EXAT $at", "PXAT $msat", "EX $bad", "PX"))...)
			continue
		case "$key":
			word = g.key
			if g.isGrouped {
				word = g.pick(groupKeys...)
			}
		case "a", "b":
			if g.isGrouped {
				word = groupKeys[word[0]-'a']
			}
		case "$value":
			word = g.pick("", "v", "7", "-3", "007", "1.5", "a b\r\n", "\xff")
		case "$int":
			word = g.pick("0", "1", "-5", "12", "+1", "-0", "1 ", "9223372036854775807", "-9223372036854775808", "9223372036854775808")
		case "$float":
			word = g.pick("0.5", "-1.25", "3", "2e2", ".5", "inf", "nan", " 1", "")
			if runtime.GOARCH == "amd64" && g.IntN(3) == 0 { // Rounding depends on the size of a long double
				word = "0.1"
			}
		case "$index":
			word = g.pick("0", "1", "2", "-1", "-2", "-20", "20", "x")
		case "$field":
			word = g.pick("a", "b", "ab", "c*")
		case "$pattern":
			word = g.pick("*", "?", "a*", "*b", "[a-b]", "[^a]*", `c\*`, "[b", "*?*?", `[\]c]*`)
		case "$if":
			word = g.pick("NX", "XX", "GT", "lt", "no")
		case "$bad":
			word = g.pick("0", "-1", "x", "9223372036854775807")
		case "$s":
			word = fmt.Sprint(seconds)
		case "$ms":
			word = fmt.Sprint(seconds * 1000)
		case "$at":
			word = fmt.Sprint(7_000_000_000 + seconds)
		case "$msat":
			word = fmt.Sprint((7_000_000_000 + seconds) * 1000)
		}
		args = append(args, word)
	}
	return args
}

// keyCommand returns a command with one key, which may run inside a script.
func (g *generator) keyCommand() []string {
	args := g.expand(g.pick(g.templates...))
	switch g.IntN(30) {
	case 0:
		args = g.expand(g.pick(keyTemplates...))
	case 1:
		args = g.expand("DEL $key")
	}
	const source = "return redis.pcall(unpack(ARGV))"
	switch g.IntN(12) {
	case 0:
		return append([]string{"EVAL", source, "1", g.key}, args...)
	case 1:
		return append([]string{"EVAL", source, "0"}, args...)
	}
	return args
}

// appendRequests appends one command or one transaction.
func (g *generator) appendRequests(requests [][]string) [][]string {
	g.key = g.pick("a", "b", "c*\r\n")
	extra := multiKeyTemplates
	if g.isGrouped {
		g.key = g.pick(groupKeys...)
		extra = extra[:len(extra)-1] // Another database has another group
		if g.IntN(8) == 0 {
			return append(requests, g.expand("WATCH $key $key"), g.keyCommand(), []string{"MULTI"}, g.keyCommand(), g.keyCommand(), []string{"EXEC"})
		}
	}
	switch g.IntN(20) {
	case 0:
		return append(requests, g.expand(g.pick(otherTemplates...)))
	case 1:
		return append(requests, g.expand(g.pick(multiKeyTemplates...)))
	case 2, 3:
		requests = append(requests, g.expand("WATCH $key"), g.keyCommand())
		extra = []string{"PING", "UNWATCH", "GET", "MULTI", "WATCH a"}
	case 4:
	default:
		return append(requests, g.keyCommand())
	}
	requests = append(requests, []string{"MULTI"})
	for range g.IntN(4) {
		requests = append(requests, g.keyCommand())
		if g.IntN(4) == 0 {
			requests = append(requests, g.expand(g.pick(extra...)))
		}
	}
	return append(requests, []string{g.pick("EXEC", "EXEC", "EXEC", "DISCARD")})
}

// GeneratesCommand reports whether a Comparison can send the named command, which operates on keys.
func GeneratesCommand(name string) bool {
	templates := append(slices.Concat(collectionTemplates...), keyTemplates...)
	return slices.ContainsFunc(templates, func(template string) bool {
		return strings.EqualFold(strings.Fields(template)[0], name)
	})
}
