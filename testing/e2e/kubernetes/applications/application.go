// An application with go-redis. See ../harness/applications.rs.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

func check(client *redis.Client, number int) error {
	found, err := client.Get(context.Background(), fmt.Sprint("go:", number)).Result()
	if err != nil && !errors.Is(err, redis.Nil) {
		return err
	}
	if found != fmt.Sprint(number) {
		fmt.Printf("wrong: %d is %q\n", number, found)
	}
	return nil
}

func main() {
	client := redis.NewClient(&redis.Options{
		Addr:               net.JoinHostPort(os.Args[1], os.Args[2]),
		DialTimeout:        200 * time.Millisecond,
		DialerRetries:      1,
		DialerRetryTimeout: 10 * time.Millisecond,
		ReadTimeout:        time.Second,
		MaxRetries:         20,
		MaxRetryBackoff:    10 * time.Millisecond,
	})
	var ends atomic.Bool
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		ends.Store(true)
	}()
	written := 0
	for ; !ends.Load(); time.Sleep(20 * time.Millisecond) {
		err := client.Set(context.Background(), fmt.Sprint("go:", written), written, 0).Err()
		if err == nil {
			err = check(client, written)
		}
		if err != nil {
			fmt.Println("error:", err)
			continue
		}
		written++
		fmt.Println("ok")
	}
	for number := range written {
		if err := check(client, number); err != nil {
			log.Fatal(err)
		}
	}
}
