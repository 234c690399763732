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
