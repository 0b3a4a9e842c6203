<?php
// Usage: visit.php MANUAL memcached|redis [SESSION]. See e2e/manual/frameworks_linux_test.go.
require 'Illuminate/autoload.php';
error_reporting(E_ALL & ~E_DEPRECATED);

[, $manual, $protocol] = $argv;
preg_match_all('/```ini\n(.*?)```/s', file_get_contents($manual), $blocks);
$env = parse_ini_string(current(preg_grep("/$protocol/", $blocks[1])), false, INI_SCANNER_RAW);
preg_match('/```php\n(.*?)```/s', file_get_contents($manual), $addedStores);

// Apart from the manual's settings, this is the configuration of a new application.
$server = ['host' => '127.0.0.1', 'port' => 6379];
$app = new Illuminate\Foundation\Application(sys_get_temp_dir());
$app->instance('config', new Illuminate\Config\Repository([
    'database' => ['redis' => [
        'client' => 'phpredis',
        'options' => ['prefix' => 'laravel_database_'],
        'default' => $server + ['database' => 0],
        'cache' => $server + ['database' => 1],
    ]],
    'cache' => [
        'default' => $env['CACHE_STORE'],
        'prefix' => $env['CACHE_PREFIX'] ?? 'laravel_cache',
        'stores' => eval("return [$addedStores[1]];") + [
            'redis' => ['driver' => 'redis', 'connection' => 'cache', 'lock_connection' => 'default'],
            'memcached' => ['driver' => 'memcached', 'servers' => [['host' => '127.0.0.1', 'port' => 11211, 'weight' => 100]]],
        ],
    ],
    'session' => [
        'driver' => $env['SESSION_DRIVER'],
        'connection' => $env['SESSION_CONNECTION'] ?? null,
        'store' => $env['SESSION_STORE'] ?? null,
        'lifetime' => 120,
        'cookie' => 'session',
    ],
]));
$app->register(Illuminate\Redis\RedisServiceProvider::class);
$app->register(Illuminate\Cache\CacheServiceProvider::class);

function openSession(?string $id): Illuminate\Session\Store
{
    global $app;
    $session = (new Illuminate\Session\SessionManager($app))->driver();
    $session->setId($id);
    $session->start();
    return $session;
}

$session = openSession($argv[3] ?? null);
$session->increment('visits');
$session->save();

$cache = $app['cache']->store();
$pages = ['a' => 'x', 'b' => 'y', 'c' => 'z'];
$cache->putMany($pages, 600) or throw new Exception('putMany failed');
$cache->many(array_keys($pages)) === $pages or throw new Exception('the pages were not cached');
$cache->flush() or throw new Exception('flush failed'); // As in 'artisan cache:clear'
array_filter($cache->many(array_keys($pages))) === [] or throw new Exception('the cache was not cleared');
echo $session->getId(), ' ', openSession($session->getId())->get('visits'), "\n";
