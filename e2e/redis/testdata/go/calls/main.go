// Command calls shows how Go client libraries report the failures of a server. For each call, it prints true
// (success), false (a miss, or a lock that was not acquired) or error.
//
// It takes the arguments HOST REDIS_PORT MEMCACHED_PORT. See e2e/redis/library_failures_test.go.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
	"github.com/bsm/redislock"
	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/ulule/limiter/v3"
	limiterstore "github.com/ulule/limiter/v3/drivers/store/redis"
)

func report(name string, err error) {
	switch {
	case err == nil:
		fmt.Println(name + ": true")
	case errors.Is(err, redis.Nil), errors.Is(err, memcache.ErrCacheMiss), errors.Is(err, redislock.ErrNotObtained), errors.As(err, new(*redsync.ErrTaken)):
		fmt.Println(name + ": false")
	default:
		fmt.Println(name + ": error")
		fmt.Fprintln(os.Stderr, name, err)
	}
}

func dropResult[T any](_ T, err error) error { return err }

func main() {
	ctx := context.Background()
	client := redis.NewClient(&redis.Options{Addr: net.JoinHostPort(os.Args[1], os.Args[2]), ReadTimeout: time.Minute})
	report("go-redis Set", client.Set(ctx, "go", "v", 0).Err())
	report("go-redis Get", client.Get(ctx, "go").Err())
	report("Redsync", redsync.New(goredis.NewPool(client)).NewMutex(rand.Text(), redsync.WithExpiry(time.Hour)).TryLock())
	report("redislock", dropResult(redislock.Obtain(ctx, client, rand.Text(), time.Hour, nil)))
	report("redis_rate", dropResult(redis_rate.NewLimiter(client).Allow(ctx, rand.Text(), redis_rate.PerHour(1))))
	store, err := limiterstore.NewStore(client)
	if err != nil {
		panic(err)
	}
	report("ulule/limiter", dropResult(limiter.New(store, limiter.Rate{Period: time.Hour, Limit: 1}).Get(ctx, rand.Text())))

	cache := memcache.New(net.JoinHostPort(os.Args[1], os.Args[3]))
	cache.Timeout = time.Minute
	report("gomemcache Set", cache.Set(&memcache.Item{Key: "go"}))
	report("gomemcache Get", dropResult(cache.Get("go")))
	report("gomemcache GetMulti", dropResult(cache.GetMulti([]string{"go", "absent"})))
}
