<?php
// Usage: libraries.php HOST PORT USE...
require 'Illuminate/autoload.php';
require 'Predis/autoload.php';
require 'Symfony/Component/Lock/autoload.php';

use Illuminate\Cache\{RateLimiter, RedisStore, Repository};
use Illuminate\Redis\RedisManager;
use Symfony\Component\Lock\{LockFactory, Store};

[, $host, $port] = $argv;
error_reporting(E_ALL & ~E_DEPRECATED);
set_error_handler(fn ($level, $message) => throw new ErrorException($message), E_WARNING | E_NOTICE);

function check($got, $want = true): void
{
    if ($got !== $want) {
        throw new Exception('got ' . var_export($got, true) . ', want ' . var_export($want, true));
    }
}

function sessions(RedisManager $redis): void
{
    global $host, $port;
    ini_set('session.save_handler', 'redis');
    ini_set('session.save_path', "tcp://$host:$port?database=2");
    ini_set('redis.session.locking_enabled', '1');
    $stored = $redis->connection('sessions');
    check(session_start());
    $key = 'PHPREDIS_SESSION:' . session_id();
    check($stored->exists("{$key}_LOCK"), 1);
    $_SESSION['user'] = 'joe';
    session_write_close();
    check($stored->exists("{$key}_LOCK"), 0);
    $_SESSION = [];
    session_start();
    check($_SESSION['user'], 'joe');
    session_write_close();
    check($stored->ttl($key) > 0);
    session_start();
    check(session_destroy());
    check($stored->exists($key), 0);
}

function locks(RedisManager $redis, Repository $cache): void
{
    foreach ([600, 0] as $seconds) {
        $lock = $cache->lock('job', $seconds);
        $rival = $cache->lock('job', $seconds);
        check([$lock->get(), $rival->get(), $rival->release(), $lock->release()], [true, false, false, true]);
        check($rival->get(fn () => 'done'), 'done');
    }
}

function limiters(RedisManager $redis, Repository $cache): void
{
    $limiter = new RateLimiter($cache);
    foreach ([true, true, false] as $allowed) {
        $throttle = $redis->throttle('api')->allow(2)->every(600)->block(0);
        check($throttle->then(fn () => true, fn () => false), $allowed);
        check($limiter->attempt('login', 2, fn () => true, 600), $allowed);
    }
}

function caches(RedisManager $redis, Repository $cache): void
{
    check([$cache->add('n', 1, 600), $cache->add('n', 2, 600)], [true, false]);
    check([$cache->increment('n', 5), $cache->decrement('n')], [6, 5]);
    $values = ['a' => ['x' => 1], str_repeat('b', 300) => "\xff"];
    check($cache->putMany($values, 600));
    check($cache->many(array_keys($values)), $values);
    check($cache->forever('c', 'v'));
    check([$cache->pull('c'), $cache->get('c')], ['v', null]);
    check($cache->flush());
    check($cache->get('a'), null);
}

// failover yields where the test kills a node.
function failover(RedisManager $redis, Repository $cache): Generator
{
    $factory = new LockFactory(new Store\RedisStore($redis->connection('sessions')->client()));
    $name = uniqid();
    $newLocks = fn () => array_map(fn ($i) => $factory->createLock("$name$i", 600, false), range(0, 19));
    [$locks, $rivals] = [$newLocks(), $newLocks()];
    foreach ($locks as $i => $lock) {
        check($lock->acquire());
        check($cache->tags(['all', "tag$i"])->put('page', [$i], 600));
        check($cache->tags(['kept'])->forever("page$i", 'v'));
    }
    yield;
    foreach ($locks as $i => $lock) {
        $lock->refresh();
        check([$lock->isAcquired(), $rivals[$i]->acquire(), $rivals[$i]->acquireRead()], [true, false, false]);
        $lock->release();
        check([$rivals[$i]->acquireRead(), $lock->acquireRead(), $lock->acquire()], [true, true, false]);
        $tagged = $cache->tags(['all', "tag$i"]);
        check($tagged->get('page'), [$i]);
        $cache->tags(["tag$i"])->flush();
        check([$tagged->get('page'), $cache->tags(['kept'])->get("page$i")], [null, 'v']);
    }
    caches($redis, $cache);
}

$paused = [];
foreach ([1 => 'phpredis', 3 => 'predis'] as $database => $client) {
    $redis = new RedisManager(null, $client, [
        'default' => ['host' => $host, 'port' => $port, 'database' => $database],
        'sessions' => ['host' => $host, 'port' => $port, 'database' => 2],
    ]);
    foreach (array_slice($argv, 3) as $use) {
        if ($run = $use($redis, new Repository(new RedisStore($redis, $client)))) {
            $run->current();
            $paused[] = $run;
        }
    }
}
if ($paused) {
    echo "midway\n";
    fgets(STDIN);
    array_map(fn ($run) => $run->next(), $paused);
}
echo "ok\n";
