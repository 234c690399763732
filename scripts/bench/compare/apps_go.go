package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

// replyText formats what a library returns as the reply of an application.
func replyText(reply any, err error) (string, error) {
	if errors.Is(err, redis.Nil) || errors.Is(err, redis.TxFailedErr) || rueidis.IsRedisNil(err) {
		return "nil", nil
	}
	return strings.Trim(fmt.Sprint(reply), "[]"), err
}

func startGoRedis(ctx context.Context, s settings, address string) app {
	options := &redis.UniversalOptions{Addrs: []string{address}, IsClusterMode: s.isCluster, Username: userName, Password: password}
	if !s.hasDefaults {
		options.Protocol = 2
		options.MaxRetries = -1
		options.MaxRedirects = -1
	}
	client := redis.NewUniversalClient(options)
	context.AfterFunc(ctx, func() { _ = client.Close() })
	increment := func(ctx context.Context, pipeline redis.Pipeliner, keys ...string) (counts []int64, err error) {
		for _, key := range keys {
			pipeline.Incr(ctx, key)
		}
		commands, err := pipeline.Exec(ctx)
		for _, c := range commands {
			counts = append(counts, c.(*redis.IntCmd).Val())
		}
		return counts, err
	}
	return func(ctx context.Context, request ...string) (string, error) {
		key := request[1]
		switch request[0] {
		case "pipeline":
			return replyText(increment(ctx, client.Pipeline(), request[1:]...))
		case "transaction":
			var counts []int64
			err := client.Watch(ctx, func(tx *redis.Tx) (err error) {
				if len(request) > 2 {
					err = client.Set(ctx, key, request[2], 0).Err()
				}
				if err == nil {
					counts, err = increment(ctx, tx.TxPipeline(), key, key)
				}
				return err
			}, key)
			return replyText(counts, err)
		case "scan":
			return scanWithGoRedis(ctx, client, key)
		}
		var args []any
		for _, arg := range request {
			args = append(args, arg)
		}
		return replyText(client.Do(ctx, args...).Result())
	}
}

func scanWithGoRedis(ctx context.Context, client redis.UniversalClient, pattern string) (string, error) {
	var mu sync.Mutex
	var keys []string
	scan := func(ctx context.Context, node *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		found := node.Scan(ctx, 0, pattern, 0).Iterator()
		for found.Next(ctx) {
			keys = append(keys, found.Val())
		}
		return found.Err()
	}
	var err error
	switch client := client.(type) {
	case *redis.ClusterClient:
		err = client.ForEachMaster(ctx, scan)
	case *redis.Client:
		err = scan(ctx, client)
	}
	return countDifferent(keys), err
}

func startRueidis(ctx context.Context, s settings, address string) (app, error) {
	client, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress: []string{address}, DisableCache: true,
		DisableRetry: !s.hasDefaults, AlwaysRESP2: !s.hasDefaults, Username: userName, Password: password,
	})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, client.Close)
	incr := func(key string) rueidis.Completed { return client.B().Incr().Key(key).Build() }
	return func(ctx context.Context, request ...string) (string, error) {
		key := request[1]
		switch request[0] {
		case "pipeline":
			var commands rueidis.Commands
			for _, key := range request[1:] {
				commands = append(commands, incr(key))
			}
			var counts []int64
			for _, result := range client.DoMulti(ctx, commands...) {
				count, err := result.AsInt64()
				if err != nil {
					return "", err
				}
				counts = append(counts, count)
			}
			return replyText(counts, nil)
		case "transaction":
			own, release := client.Dedicate()
			defer release()
			err := own.Do(ctx, own.B().Watch().Key(key).Build()).Error()
			if err == nil && len(request) > 2 {
				err = client.Do(ctx, client.B().Set().Key(key).Value(request[2]).Build()).Error()
			}
			if err != nil {
				return "", err
			}
			return replyText(own.DoMulti(ctx, own.B().Multi().Build(), incr(key), incr(key), own.B().Exec().Build())[3].AsIntSlice())
		case "scan":
			var keys []string
			for _, node := range client.Nodes() {
				scanner := rueidis.NewScanner(func(cursor uint64) (rueidis.ScanEntry, error) {
					return node.Do(ctx, node.B().Scan().Cursor(cursor).Match(key).Build()).AsScanEntry()
				})
				for found := range scanner.Iter() {
					keys = append(keys, found)
				}
				if err := scanner.Err(); err != nil {
					return "", err
				}
			}
			return countDifferent(keys), nil
		default:
			return replyText(client.Do(ctx, client.B().Arbitrary(request[0]).Keys(key).Args(request[2:]...).Build()).ToAny())
		}
	}, nil
}
