<?php // Uses a part of Laravel or Symfony. ../libraries.go describes the arguments.
use Illuminate\Cache\{RateLimiter, RedisStore, Repository};
use Illuminate\Redis\RedisManager;
use Symfony\Component\Cache\Adapter\{RedisAdapter, RedisTagAwareAdapter, TagAwareAdapter};
use Symfony\Component\HttpFoundation\Session\Storage\Handler\RedisSessionHandler;
use Symfony\Component\Lock;

error_reporting(E_ALL & ~E_DEPRECATED);
[, $port, $name, $step] = $argv;
$id = uniqid();

function want($got, $expected) {
    if ($got !== $expected) throw new Exception('got ' . json_encode($got) . ', want ' . json_encode($expected));
}

function phpredis() {
    $redis = new Redis;
    $redis->connect('127.0.0.1', (int) $GLOBALS['port']);
    return $redis;
}

// laravel returns the connections of a new project, which has its cache in database 1.
function laravel() {
    require_once 'Illuminate/Redis/autoload.php';
    require_once 'Illuminate/Cache/autoload.php';
    $server = ['host' => '127.0.0.1', 'port' => (int) $GLOBALS['port']];
    return new RedisManager(null, 'phpredis', ['default' => $server + ['database' => 0], 'cache' => $server + ['database' => 1]]);
}

// taggedPrice returns an item of a Symfony cache. If the cache lacks it, it gets the value and the tag "prices".
function taggedPrice($cache, $value) {
    return $cache->get('price', function ($item) use ($value) {
        $item->tag('prices');
        return $value;
    });
}

[
    'laravel-cache core' => function () use ($id) {
        $redis = laravel();
        $cache = new Repository(new RedisStore($redis, $id, 'cache'));
        $cache->tags('red')->put('a', 'red', 60);
        $cache->tags('blue')->put('a', 'blue', 60);
        want($cache->tags('red')->get('a'), 'red');
        $cache->tags('red')->flush();
        want([$cache->tags('red')->get('a'), $cache->tags('blue')->get('a')], [null, 'blue']);

        $cache->putMany(array_fill_keys(array_map(fn ($i) => "many$i", range(1, 1000)), 'v'), 60);
        want($cache->get('many1000'), 'v');
        $redis->connection()->set($id, 'in database 0');
        $cache->flush();
        want([$cache->get('many1000'), $redis->connection()->get($id)], [null, 'in database 0']);
    },
    'laravel-limiter core' => function () use ($id) {
        $redis = laravel();
        $limiter = new RateLimiter(new Repository(new RedisStore($redis, $id, 'cache')));
        want(array_map(fn () => $limiter->attempt('login', 2, fn () => true), range(1, 3)), [true, true, false]);
    },
    'laravel-limiter more' => function () use ($id) {
        $redis = laravel()->connection();
        $throttle = fn () => $redis->throttle("throttle$id")->allow(2)->every(600)->block(0)->then(fn () => true, fn () => false);
        want(array_map($throttle, range(1, 3)), [true, true, false]);
        $enter = fn ($work) => $redis->funnel("funnel$id")->limit(1)->block(0)->then($work, fn () => 'full');
        want([$enter(fn () => $enter(fn () => 'in')), $enter(fn () => 'in')], ['full', 'in']);
    },
    'symfony-lock core' => function () use ($id) {
        require 'Symfony/Component/Lock/autoload.php';
        $locks = new Lock\LockFactory(new Lock\Store\RedisStore(phpredis()));
        [$first, $second, $third] = array_map(fn () => $locks->createLock($id), range(1, 3));
        want([$first->acquire(), $second->acquire(), $second->acquireRead()], [true, false, false]);
        $first->refresh();
        $first->release();
        want([$second->acquireRead(), $third->acquireRead(), $first->acquire()], [true, true, false]);
    },
    'symfony-session core' => function () {
        require 'Symfony/Component/HttpFoundation/autoload.php';
        session_set_save_handler(new RedisSessionHandler(phpredis()));
        for ($visits = 0; $visits < 3; $visits++) {
            session_start();
            want($_SESSION['visits'] ?? 0, $visits);
            $_SESSION['visits'] = $visits + 1;
            session_regenerate_id(true);
            session_write_close();
            $_SESSION = [];
        }
    },
    'symfony-cache core' => function () use ($id) {
        require 'Symfony/Component/Cache/autoload.php';
        $cache = new TagAwareAdapter(new RedisAdapter(phpredis(), $id), null, 0);
        want([taggedPrice($cache, 'old'), taggedPrice($cache, 'new')], ['old', 'old']);
        want([$cache->invalidateTags(['prices']), taggedPrice($cache, 'new')], [true, 'new']);
        want([$cache->clear(), taggedPrice($cache, 'newest')], [true, 'newest']);
    },
    // docs/use/redis.md warns of this adapter: its script deletes undeclared keys.
    'symfony-cache more' => function () use ($id) {
        require 'Symfony/Component/Cache/autoload.php';
        $cache = new RedisTagAwareAdapter(phpredis(), $id);
        taggedPrice($cache, 'old');
        want([$cache->invalidateTags(['prices']), taggedPrice($cache, 'new')], [false, 'old']);
    },
]["$name $step"]();
