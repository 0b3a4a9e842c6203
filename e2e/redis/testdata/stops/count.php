<?php
// Usage: count.php HOST PORT phpredis|predis. It increments that key until "stop" exists, and prints the number of results.
require 'Predis/Autoloader.php';
Predis\Autoloader::register();
error_reporting(E_ERROR);

[, $host, $port, $key] = $argv;
$results = 0;
$client = null;
for ($stop = false; !$stop;) {
    try {
        if ($key == 'predis') {
            $client ??= new Predis\Client("tcp://$host:$port");
        } elseif (!$client) {
            $client = new Redis();
            $client->connect($host, $port);
        }
        $pipeline = $client->pipeline();
        $pipeline->get('stop');
        for ($i = 0; $i < 600; $i++) {
            $pipeline->incr($key);
        }
        $replies = ($key == 'predis' ? $pipeline->execute() : $pipeline->exec()) ?: [];
        $stop = array_shift($replies) === '1';
        $results += count(array_filter($replies, 'is_int'));
    } catch (RedisException | Predis\CommunicationException) {
        $client = null;
        usleep(50000);
    }
}
echo "$results\n";
