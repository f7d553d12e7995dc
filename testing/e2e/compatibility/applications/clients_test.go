package applications

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

func TestGoRedisInClusterMode(t *testing.T) {
	ctx := t.Context()
	addresses := []string{connect(t).Options().Addr}
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses, ReadOnly: true})
	defer cluster.Close()
	_, err := cluster.Pipelined(ctx, func(pipe redis.Pipeliner) error {
		pipe.Set(ctx, "a", 1, 0)
		pipe.Set(ctx, "b", 2, 0)
		return nil
	})
	check(t, err)
	expect(t, cluster.Get(ctx, "b").Val(), "2")
	expect(t, cluster.DBSize(ctx).Val(), 2)
	expect(t, redis.NewScript("return redis.call('GET', KEYS[1])").Run(ctx, cluster, []string{"a"}).Val(), "1")
	shards, err := cluster.ClusterShards(ctx).Result()
	check(t, err)
	expect(t, shards[0].Slots[0], redis.SlotRange{Start: 0, End: 16383})
	commands, err := cluster.Command(ctx).Result()
	check(t, err)
	expect(t, commands["get"].ReadOnly, true)
}

func TestGoRedisUniversalClient(t *testing.T) {
	// With a service name, the client uses Sentinel.
	for _, name := range []string{"", "any"} {
		addresses := []string{connect(t).Options().Addr}
		client := redis.NewUniversalClient(&redis.UniversalOptions{Addrs: addresses, MasterName: name, DB: 3})
		defer client.Close()
		check(t, client.MSet(t.Context(), "a", 1, "b", 2).Err())
		expect(t, fmt.Sprint(client.MGet(t.Context(), "a", "b").Val()), "[1 2]")
	}
}

func connectRueidis(t *testing.T, options rueidis.ClientOption) rueidis.Client {
	options.InitAddress = []string{connect(t).Options().Addr}
	client, err := rueidis.NewClient(options)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

// In cluster mode, rueidis would panic at a command whose keys are in different hash slots.
func TestRueidisDoesNotDetectACluster(t *testing.T) {
	for name, mode := range map[string]rueidis.ClientMode{
		"":    rueidis.ClientModeStandalone,
		"any": rueidis.ClientModeSentinel,
	} {
		sentinel := rueidis.SentinelOption{MasterSet: name}
		client := connectRueidis(t, rueidis.ClientOption{Sentinel: sentinel, SelectDB: 3, DisableCache: true})
		expect(t, client.Mode(), mode)
		set := client.B().Mset().KeyValue().KeyValue("a", "1").KeyValue("b", "2").Build()
		check(t, client.Do(t.Context(), set).Error())
		values, err := client.Do(t.Context(), client.B().Mget().Key("a", "b").Build()).AsStrSlice()
		check(t, err)
		expect(t, strings.Join(values, " "), "1 2")
	}
}

func TestRueidisCachesWithItsDefaults(t *testing.T) {
	ctx, writer := t.Context(), connect(t)
	client := connectRueidis(t, rueidis.ClientOption{})
	// Waits until the cache serves this value. Only an invalidation can replace an older one.
	await := func(expected string) {
		for {
			reply := client.DoCache(ctx, client.B().Get().Key("price").Cache(), time.Hour)
			check(t, reply.NonRedisError())
			if value, _ := reply.ToString(); value == expected && reply.IsCacheHit() {
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	for _, price := range []string{"1", "2"} {
		check(t, writer.Set(ctx, "price", price, 0).Err())
		await(price)
	}
	check(t, writer.FlushAll(ctx).Err())
	await("")
}
