// Package operations has the tools that administer and watch a Redis server, unchanged. It is a
// module of its own, because Vault's SDK has many dependencies. RINGKV_ADDRESS names a cluster with
// the users of operations.rs, each of which has the password pw-NAME.
package operations

import (
	"os"
	"testing"

	"github.com/gomodule/redigo/redis"
)

var address = os.Getenv("RINGKV_ADDRESS")

func logIn(t *testing.T, user, password string) (redis.Conn, error) {
	client, err := redis.Dial("tcp", address, redis.DialUsername(user), redis.DialPassword(password))
	if err == nil {
		t.Cleanup(func() { client.Close() })
	}
	return client, err
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
