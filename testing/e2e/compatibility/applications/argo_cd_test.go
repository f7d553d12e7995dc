package applications

import (
	"testing"
	"time"

	"github.com/go-redis/cache/v9"
)

// TestArgoCDCache uses go-redis/cache and go-redis as Argo CD does: the controller stores a
// resource tree and publishes its key, and the API server subscribes to that key.
func TestArgoCDCache(t *testing.T) {
	ctx, client := t.Context(), connect(t)
	trees := cache.New(&cache.Options{Redis: client})
	const key, renamed = "app|resources-tree|shop|1.8.3", "app|resources-tree|store|1.8.3"
	updates := client.Subscribe(ctx, key)
	defer updates.Close()
	_, err := updates.Receive(ctx)
	check(t, err)

	for _, tree := range []string{"progressing", "healthy"} {
		check(t, trees.Set(&cache.Item{Ctx: ctx, Key: key, Value: tree, TTL: time.Hour}))
		check(t, client.Publish(ctx, key, "").Err())
		expect(t, (<-updates.Channel()).Channel, key)
		var cached string
		check(t, trees.Get(ctx, key, &cached))
		expect(t, cached, tree)
	}

	check(t, client.Rename(ctx, key, renamed).Err())
	keys := client.Scan(ctx, 0, "app|*", 0).Iterator()
	expect(t, keys.Next(ctx), true)
	expect(t, keys.Val(), renamed)
	expect(t, keys.Next(ctx), false)
	check(t, keys.Err())
}
