// Package redis tests the Redis and Sentinel ports: commands, scripts, hash tags and failover. It also
// tests third-party Redis libraries and applications, and how the libraries of both protocols report a
// failure. The programs in testdata drive the libraries, and testdata/go is their Go module.
// testdata/telegraf is a separate module, because Telegraf has many dependencies.
package redis
