<?php
// Usage: calls.php HOST REDIS_PORT MEMCACHED_PORT. See e2e/redis/library_failures_test.go.
require 'Illuminate/autoload.php';
require 'Predis/autoload.php';
require 'Symfony/Component/Lock/autoload.php';

use Illuminate\Cache\{RateLimiter, RedisStore, Repository};
use Illuminate\Redis\RedisManager;
use Illuminate\Session\CacheBasedSessionHandler;
use Symfony\Component\Lock\{LockFactory, Store};

[, $host, $port, $memcachedPort] = $argv;
error_reporting(E_ERROR);

function report(string $name, callable $call): void
{
    try {
        $outcome = $call() ? 'true' : 'false';
    } catch (Throwable $e) {
        $outcome = 'error';
        fwrite(STDERR, "$name: {$e->getMessage()}\n");
    }
    fwrite(STDOUT, "$name: $outcome\n"); // After echo, a session cannot start
}

foreach (['phpredis', 'predis'] as $client) {
    $redis = fn () => new RedisManager(null, $client, ['default' => ['host' => $host, 'port' => $port, 'read_timeout' => 3600]]);
    $cache = fn () => new Repository(new RedisStore($redis(), $client));
    $sessions = fn () => new CacheBasedSessionHandler($cache(), 60);
    report("Laravel, $client, write session", fn () => $sessions()->write('id', 'joe'));
    report("Laravel, $client, read session", fn () => $sessions()->read('id') === 'joe');
    report("Laravel, $client, putMany", fn () => $cache()->putMany(['a' => 'v', 'b' => 'v'], 3600));
    report("Laravel, $client, many", fn () => $cache()->many(['a', 'b'])['b'] === 'v');
    report("Laravel, $client, tags", fn () => $cache()->tags(['t'])->put(uniqid(), 'v', 3600));
    report("Laravel, $client, lock", fn () => $cache()->lock(uniqid(), 60)->get());
    report("Laravel, $client, RateLimiter", fn () => (new RateLimiter($cache()))->hit(uniqid()) === 1);
    report("Laravel, $client, throttle", fn () => $redis()->throttle(uniqid())->allow(1)->every(60)->block(0)->then(fn () => true, fn () => false));
    report("Symfony Lock, $client", fn () => (new LockFactory(new Store\RedisStore($redis()->client())))->createLock(uniqid(), 600, false)->acquire());
}

$redis = new Redis();
$redis->connect($host, $port, 60, null, 0, 3600);
report('phpredis exec', fn () => $redis->multi()->zIncrBy('php:z', 1, 'a')->exec());
$redis->connect($host, $port, 60, null, 0, 3600);
report('phpredis zRange', fn () => $redis->zRange('php:z', 0, -1));
report('phpredis zScan', fn () => $redis->zScan('php:z', $cursor));
report('phpredis call after zScan', fn () => $redis->echo('first') === 'first');
report('phpredis never returns an earlier reply', function () use ($redis) {
    // If the connection closes right after phpredis has sent the request, phpredis reconnects and
    // waits for a reply without resending the request. Only the read timeout ends that wait.
    $redis->setOption(Redis::OPT_READ_TIMEOUT, 5);
    try {
        return $redis->echo('second') === 'second';
    } catch (RedisException) { // It may notice the closed connection only now
        return true;
    }
});

ini_set('session.save_handler', 'redis');
ini_set('session.save_path', "tcp://$host:$port");
ini_set('redis.session.lock_retries', '1');
foreach (['without locking', 'with locking'] as $locking => $name) {
    ini_set('redis.session.locking_enabled', $locking);
    session_id('php');
    report("phpredis session $name, start", fn () => session_start() or throw new Exception('session_start failed'));
    report("phpredis session $name, write", function () {
        $_SESSION['visit'] = uniqid();
        error_clear_last();
        return session_write_close() && !error_get_last();
    });
}

foreach (['text', 'binary'] as $binary => $protocol) {
    $call = function (string $method, ...$args) use ($host, $memcachedPort, $binary) {
        $m = new Memcached();
        $m->setOptions([Memcached::OPT_BINARY_PROTOCOL => $binary, Memcached::OPT_POLL_TIMEOUT => 60000]);
        $m->addServer($host, $memcachedPort);
        $result = $m->$method(...$args);
        return in_array($m->getResultCode(), [Memcached::RES_SUCCESS, Memcached::RES_NOTFOUND]) ? $result : throw new Exception($m->getResultMessage());
    };
    report("PHP memcached, $protocol, set with getResultCode", fn () => $call('set', 'php', 'v'));
    report("PHP memcached, $protocol, get with getResultCode", fn () => $call('get', 'php'));
    report("PHP memcached, $protocol, getMulti with getResultCode", fn () => $call('getMulti', ['php', 'absent']));
}
