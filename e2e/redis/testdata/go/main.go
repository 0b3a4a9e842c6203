// Command libraries uses Go's lock and rate-limit libraries. Its arguments are HOST PORT USE...
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/ulule/limiter/v3"
	limiterstore "github.com/ulule/limiter/v3/drivers/store/redis"
)

func main() {
	client := redis.NewClient(&redis.Options{Addr: net.JoinHostPort(os.Args[1], os.Args[2])})
	uses := map[string]func(context.Context, *redis.Client){
		"locks":    useLocks,
		"limiters": useLimiters,
	}
	for _, use := range os.Args[3:] {
		uses[use](context.Background(), client)
	}
	fmt.Println("ok")
}

func must[T any](result T, err error) T {
	check(err, nil)
	return result
}

func check[T comparable](got, want T) {
	if got != want {
		panic(fmt.Sprintf("got %v, want %v", got, want))
	}
}

func useLocks(ctx context.Context, client *redis.Client) {
	locks := redsync.New(goredis.NewPool(client))
	mutex := locks.NewMutex("job", redsync.WithExpiry(time.Hour))
	rival := locks.NewMutex("job", redsync.WithExpiry(time.Hour))
	check(mutex.TryLock(), nil)
	check(errors.As(rival.TryLock(), new(*redsync.ErrTaken)), true)
	check(must(mutex.Extend()), true)
	check(must(mutex.Unlock()), true)
	check(rival.TryLock(), nil)

	lock := must(redislock.Obtain(ctx, client, "task", time.Hour, nil))
	_, err := redislock.Obtain(ctx, client, "task", time.Hour, nil)
	check(err, redislock.ErrNotObtained)
	must(redislock.Obtain(ctx, client, "task", time.Hour, &redislock.Options{Token: lock.Token()}))
	check(lock.Refresh(ctx, 2*time.Hour, nil), nil)
	check(must(lock.TTL(ctx)) > time.Hour, true)
	check(lock.Release(ctx), nil)
	check(lock.Release(ctx), redislock.ErrLockNotHeld)
}

func useLimiters(ctx context.Context, client *redis.Client) {
	bucket := redis_rate.NewLimiter(client)
	window := limiter.New(must(limiterstore.NewStore(client)), limiter.Rate{Period: time.Hour, Limit: 2})
	for _, allowed := range []bool{true, true, false} {
		check(must(bucket.Allow(ctx, "joe", redis_rate.PerHour(2))).Allowed == 1, allowed)
		check(must(window.Get(ctx, "joe")).Reached, !allowed)
	}
	check(bucket.Reset(ctx, "joe"), nil)
	check(must(bucket.AllowAtMost(ctx, "joe", redis_rate.PerHour(2), 5)).Allowed, 2)
	must(window.Reset(ctx, "joe"))
	check(must(window.Peek(ctx, "joe")).Remaining, 2)
}
