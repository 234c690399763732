package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/alexedwards/scs/redisstore"
	"github.com/alexedwards/scs/v2"
	"github.com/bsm/redislock"
	"github.com/go-redis/cache/v9"
	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	redigo "github.com/gomodule/redigo/redis"
	"github.com/redis/go-redis/v9"
)

func withGoRedis(use func(context.Context, *redis.Client) error) func(context.Context, string) error {
	return func(ctx context.Context, address string) error {
		client := redis.NewClient(&redis.Options{Addr: address})
		defer client.Close()
		return use(ctx, client)
	}
}

func expect(holds bool, what string) error {
	if !holds {
		return fmt.Errorf("expected that %s", what)
	}
	return nil
}

func succeeded(ok bool, err error) error { return errors.Join(err, expect(ok, "the call succeeds")) }

func useRedsync(ctx context.Context, client *redis.Client) error {
	locks := redsync.New(goredis.NewPool(client))
	first := locks.NewMutex("redsync", redsync.WithExpiry(time.Minute))
	second := locks.NewMutex("redsync", redsync.WithExpiry(time.Minute))
	return errors.Join(
		first.LockContext(ctx),
		expect(isTaken(second.TryLockContext(ctx)), "the lock is taken"),
		succeeded(first.ExtendContext(ctx)),
		succeeded(first.UnlockContext(ctx)),
		second.TryLockContext(ctx),
	)
}

func isTaken(err error) bool {
	var taken *redsync.ErrTaken
	return errors.As(err, &taken)
}

func useRedislock(ctx context.Context, client *redis.Client) error {
	lock, err := redislock.Obtain(ctx, client, "redislock", time.Minute, nil)
	if err != nil {
		return err
	}
	_, err = redislock.Obtain(ctx, client, "redislock", time.Minute, nil)
	if err = errors.Join(expect(errors.Is(err, redislock.ErrNotObtained), "the lock is taken"), lock.Refresh(ctx, time.Hour, nil)); err != nil {
		return err
	}
	ttl, err := lock.TTL(ctx)
	if err = errors.Join(err, expect(ttl > time.Minute, "the lock is extended"), lock.Release(ctx)); err != nil {
		return err
	}
	_, err = redislock.Obtain(ctx, client, "redislock", time.Minute, nil)
	return err
}

func useRedisRate(ctx context.Context, client *redis.Client) error {
	limiter := redis_rate.NewLimiter(client)
	allowed := 0
	for range 5 {
		result, err := limiter.Allow(ctx, "redis_rate", redis_rate.PerHour(3))
		if err != nil {
			return err
		}
		allowed += result.Allowed
	}
	return errors.Join(expect(allowed == 3, "3 of 5 requests are admitted"), limiter.Reset(ctx, "redis_rate"))
}

func useSCS(ctx context.Context, address string) error {
	manager := scs.New()
	manager.Store = redisstore.New(&redigo.Pool{Dial: func() (redigo.Conn, error) { return redigo.Dial("tcp", address) }})
	session, err := manager.Load(ctx, "")
	if err != nil {
		return err
	}
	manager.Put(session, "user", "ada")
	token, _, err := manager.Commit(session)
	if err != nil {
		return err
	}
	hasUser := func(want string) error {
		loaded, err := manager.Load(ctx, token)
		if err != nil {
			return err
		}
		return expect(manager.GetString(loaded, "user") == want, fmt.Sprintf("the session's user is %q", want))
	}
	return errors.Join(hasUser("ada"), manager.Iterate(ctx, manager.Destroy), hasUser(""))
}

func useCache(ctx context.Context, client *redis.Client) error {
	c := cache.New(&cache.Options{Redis: client})
	var got string
	err := errors.Join(
		c.Once(&cache.Item{Key: "cache", TTL: time.Minute, Do: func(*cache.Item) (any, error) { return "value", nil }}),
		c.Get(ctx, "cache", &got),
		c.Delete(ctx, "cache"),
	)
	return errors.Join(err, expect(got == "value", "the value is cached"), expect(!c.Exists(ctx, "cache"), "the value is deleted"))
}
