<?php // Uses a library. ../libraries.go describes the arguments. The step "more" turns locking on.
set_error_handler(function ($n, $text) { fwrite(STDERR, "$text\n"); exit(1); });
ini_set('session.save_handler', 'redis');
ini_set('session.save_path', "tcp://127.0.0.1:$argv[1]");
ini_set('redis.session.locking_enabled', $argv[3] == 'more' ? '1' : '0');
session_id(uniqid());
for ($i = 0; $i < 3; $i++) {
    session_start();
    if (($_SESSION['n'] ?? 0) != $i) trigger_error('a write was lost');
    $_SESSION['n'] = $i + 1;
    session_write_close();
}
session_start();
session_destroy();

// phpredis returns false for ERR. It must throw for what Holdfast does not support, but not for a probe.
$unsupported = [
    'a database' => fn ($r) => $r->select(16),
    'a command' => fn ($r) => $r->pfAdd('php', ['a']),
    'a limit' => fn ($r) => $r->setex('php', 2147483647, 'v'),
    'a limit in MULTI' => fn ($r) => $r->multi()->setex('php', 2147483647, 'v')->exec(),
    'a limit in a script' => fn ($r) => $r->eval("redis.pcall('setex', KEYS[1], 2147483647, 'v')", ['php'], 1),
];
foreach ($unsupported as $name => $use) {
    $redis = new Redis;
    $redis->connect('127.0.0.1', (int) $argv[1]);
    $redis->rawCommand('CLIENT', 'CAPA', 'redirect');
    try {
        $use($redis);
        trigger_error("no exception for $name");
    } catch (RedisException $e) {
        if (!str_starts_with($e->getMessage(), 'UNSUPPORTED')) throw $e;
    }
}
