<?php
// Usage: client.php phpredis|laravel-phpredis|laravel-predis HOST PORT. See e2e/redis/database_test.go.
require 'Illuminate/autoload.php';
require 'Predis/autoload.php';

[, $mode, $host, $port] = $argv;
error_reporting(E_ERROR);
if ($mode == 'phpredis') {
    $client = new Redis();
    $client->connect($host, $port, 60, null, 0, 10);
    $client->select(1);
} else {
    $config = ['default' => ['host' => $host, 'port' => $port, 'database' => 1, 'read_timeout' => 10]];
    $client = (new Illuminate\Redis\RedisManager(new Illuminate\Container\Container(), substr($mode, 8), $config))->connection();
}

function call(string $command)
{
    global $client, $mode;
    $args = explode(' ', $command);
    $name = array_shift($args);
    $cursor = null;
    return match (true) {
        $name == 'mget' => $client->mget($args),
        $name == 'hscan' && $mode == 'laravel-phpredis' => $client->client()->hScan($args[0], $cursor),
        $name == 'hscan' && $mode == 'phpredis' => $client->hScan($args[0], $cursor),
        default => $client->$name(...$args),
    };
}

function run(string $line): string
{
    global $client;
    try {
        if (!str_contains($line, '; ')) {
            return call($line) === false ? 'error false' : 'ok';
        }
        $client->multi(); // As in Laravel's putMany
        array_map('call', explode('; ', $line));
        return $client->exec() ? 'ok' : 'error false';
    } catch (Throwable $e) {
        return 'error ' . $e->getMessage();
    }
}

while ($line = trim(fgets(STDIN))) {
    $outcomes = array_map('run', $line == 'burst' ? array_fill(0, 300, 'set burst 1') : [$line]);
    echo strtr(end($outcomes), "\n", ' '), "\n";
}
