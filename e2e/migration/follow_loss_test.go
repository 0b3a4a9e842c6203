package migration

import "testing"

func TestRepeatedFollowKeepsOnlyOtherApplications(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	from.Want("MSET sess:1 a sess:2 b", "+OK")
	to.Want("SET blog:1 1; SET wiki:1 1", "+OK")
	flags := []string{"--yes", "--keep-extra=blog:", "--keep-extra=wiki:"}
	startFollower(t, from.addr, to, flags...).await(t, "caught up").Kill(t)
	from.Want("DEL sess:1", ":1")
	f := startFollower(t, from.addr, to, flags...).await(t, "caught up")
	to.Want("SET blog:2 2", "+OK")
	f.cutOver(t, 0, "left alone 3 keys with the prefixes of --keep-extra")
	to.Want("MGET sess:1 sess:2 blog:1 blog:2 wiki:1", `*[ $nil $"b" $"1" $"2" $"1" ]`)

	// A later run could not distinguish a copy with such a prefix from another application's key.
	from.Want("MSET blog:1 mine blog:3 mine", "+OK")
	f = startFollower(t, from.addr, to, flags...).await(t, "caught up")
	f.cutOver(t, 1, `"blog:3"`, "a prefix of --keep-extra")
	to.Want("MGET blog:1 blog:3", `*[ $"1" $nil ]`)

	to.run(t, 2, "import redis --follow --keep-extra= "+from.addr, "must not be empty")
	to.run(t, 2, "import redis --keep-extra blog: "+from.addr, "requires --follow")
}

func TestFollowKeepsTheLastCopyAfterAnEmptyRestart(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	from.Want("MSET a 1 b 2 c 3", "+OK")
	f := startFollower(t, from.addr, to, "--yes").await(t, "caught up")
	from.process.Kill(t)
	from.start(t)
	f.cutOver(t, 1, "restarted with 0 of the 3 keys", "--allow-shrink")
	to.Want("EXISTS a b c", ":3")

	// A service manager repeats the same command.
	startFollower(t, from.addr, to, "--yes").expectExit(t, 1, "has 0 keys, and Unkai has 3", "--allow-shrink")
	to.Want("EXISTS a b c", ":3")

	// The flag accepts the state at the start, but not the next restart.
	f = startFollower(t, from.addr, to, "--yes", "--allow-shrink").await(t, "caught up")
	to.Want("EXISTS a b c", ":0")
	from.Want("MSET d 1 e 2 f 3", "+OK")
	awaitReply(t, to.addr, "EXISTS d e f", ":3")
	from.process.Kill(t)
	from.start(t)
	f.expectExit(t, 1, "restarted with 0 of the 3 keys")
	to.Want("EXISTS d e f", ":3")
}
