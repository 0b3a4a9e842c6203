<?php
// A web page that adds a new key and increments it. The manual's recipe, which PHP prepends, creates $client.
$key = bin2hex(random_bytes(8));
$added = $client->add($key, '0');
$count = $client->increment($key);
if (!$added || $count === false) {
    http_response_code(500);
}
echo $count;
