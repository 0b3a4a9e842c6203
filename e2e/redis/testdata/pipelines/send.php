<?php
// Usage: send.php HOST PORT. See e2e/redis/conflicts_test.go.
require 'Predis/autoload.php';

[, $host, $port] = $argv;
foreach ([['phpredis', 'pipeline'], ['phpredis', 'multi'], ['predis', 'pipeline'], ['predis', 'transaction']] as [$library, $mode]) {
    foreach ([0, 1, 2] as $failing) {
        if ($library === 'predis') {
            $client = new Predis\Client("tcp://$host:$port");
        } else {
            $client = new Redis();
            $client->connect($host, (int) $port);
        }
        $batch = $client->$mode();
        foreach ([0, 1, 2] as $i) {
            $i === $failing ? $batch->set('full:key', str_repeat('x', 100_000)) : $batch->incr("count:$library:$mode:$failing:$i");
        }
        try {
            $library === 'predis' ? $batch->execute() : $batch->exec();
        } catch (Exception $e) {
            echo $e->getMessage(), "\n";
        }
    }
}
