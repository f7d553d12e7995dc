// Package applications has Go libraries for Redis as their users run them, unchanged.
// RINGKV_URL names the server.
package applications

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/alexedwards/scs/goredisstore"
	"github.com/alexedwards/scs/v2"
	"github.com/bsm/redislock"
	"github.com/go-redis/cache/v9"
	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/ulule/limiter/v3"
	limiterstore "github.com/ulule/limiter/v3/drivers/store/redis"
)

func connect(t *testing.T) *redis.Client {
	options, err := redis.ParseURL(os.Getenv("RINGKV_URL"))
	check(t, err)
	client := redis.NewClient(options)
	t.Cleanup(func() { client.Close() })
	check(t, client.FlushAll(t.Context()).Err())
	return client
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expect[T comparable](t *testing.T, seen, expected T) {
	t.Helper()
	if seen != expected {
		t.Fatalf("%v instead of %v", seen, expected)
	}
}

func TestGoRedis(t *testing.T) {
	ctx, client := t.Context(), connect(t)
	_, err := client.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
		pipe.Set(ctx, "n", 1, time.Minute)
		pipe.Incr(ctx, "n")
		return nil
	})
	check(t, err)

	tries := 0
	double := func(tx *redis.Tx) error {
		n, err := tx.Get(ctx, "n").Int()
		check(t, err)
		if tries++; tries == 1 {
			check(t, client.Incr(ctx, "n").Err())
		}
		_, err = tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
			return pipe.Set(ctx, "n", 2*n, 0).Err()
		})
		return err
	}
	if err := client.Watch(ctx, double, "n"); !errors.Is(err, redis.TxFailedErr) {
		t.Fatal(err)
	}
	check(t, client.Watch(ctx, double, "n"))
	expect(t, client.Get(ctx, "n").Val(), "6")
}

func TestRedislock(t *testing.T) {
	ctx, locks := t.Context(), redislock.New(connect(t))
	lock, err := locks.Obtain(ctx, "job", time.Minute, nil)
	check(t, err)
	_, err = locks.Obtain(ctx, "job", time.Minute, nil)
	expect(t, err, redislock.ErrNotObtained)
	check(t, lock.Refresh(ctx, time.Hour, nil))
	check(t, lock.Release(ctx))
	_, err = locks.Obtain(ctx, "job", time.Minute, nil)
	check(t, err)
}

func TestRedsync(t *testing.T) {
	locks := redsync.New(goredis.NewPool(connect(t)))
	mutex, other := locks.NewMutex("job"), locks.NewMutex("job")
	check(t, mutex.TryLock())
	if err := other.TryLock(); !errors.As(err, new(*redsync.ErrTaken)) {
		t.Fatal(err)
	}
	_, err := mutex.Extend()
	check(t, err)
	_, err = mutex.Unlock()
	check(t, err)
	check(t, other.TryLock())
}

func TestRedisRate(t *testing.T) {
	rates := redis_rate.NewLimiter(connect(t))
	for _, expected := range []int{1, 1, 0} {
		result, err := rates.Allow(t.Context(), "user", redis_rate.PerHour(2))
		check(t, err)
		expect(t, result.Allowed, expected)
	}
}

func TestLimiter(t *testing.T) {
	store, err := limiterstore.NewStore(connect(t))
	check(t, err)
	limits := limiter.New(store, limiter.Rate{Period: time.Hour, Limit: 2})
	for _, expected := range []bool{false, false, true} {
		result, err := limits.Get(t.Context(), "user")
		check(t, err)
		expect(t, result.Reached, expected)
	}
}

func TestSessions(t *testing.T) {
	sessions := scs.New()
	sessions.Store = goredisstore.New(connect(t))
	count := func(writer http.ResponseWriter, request *http.Request) {
		visits := sessions.GetInt(request.Context(), "visits") + 1
		sessions.Put(request.Context(), "visits", visits)
		fmt.Fprint(writer, visits)
	}
	server := httptest.NewServer(sessions.LoadAndSave(http.HandlerFunc(count)))
	defer server.Close()
	browser := server.Client()
	browser.Jar, _ = cookiejar.New(nil)
	for _, expected := range []string{"1", "2"} {
		answer, err := browser.Get(server.URL)
		check(t, err)
		body, err := io.ReadAll(answer.Body)
		check(t, err)
		expect(t, string(body), expected)
	}
}

func TestCache(t *testing.T) {
	type user struct{ Visits int }
	ctx, client, made := t.Context(), connect(t), 0
	count := func(*cache.Item) (any, error) {
		made++
		return user{made}, nil
	}
	for range 2 {
		local := cache.NewTinyLFU(100, time.Minute)
		users := cache.New(&cache.Options{Redis: client, LocalCache: local})
		for range 2 {
			var found user
			check(t, users.Once(&cache.Item{Ctx: ctx, Key: "a", Value: &found, Do: count}))
			expect(t, found, user{1})
		}
	}
	users := cache.New(&cache.Options{Redis: client})
	check(t, users.Set(&cache.Item{Ctx: ctx, Key: "a", Value: user{2}, SetXX: true}))
	check(t, users.Set(&cache.Item{Ctx: ctx, Key: "a", Value: user{3}, SetNX: true}))
	var found user
	check(t, users.Get(ctx, "a", &found))
	expect(t, found, user{2})
	check(t, users.Delete(ctx, "a"))
	expect(t, users.Get(ctx, "a", &found), cache.ErrCacheMiss)
}
