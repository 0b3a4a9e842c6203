<?php
// A web page that increments a counter in the session. Any PHP warning or notice makes the reply an error.
set_error_handler(function (int $level, string $message) {
    http_response_code(500);
    echo $message, "\n";
});
session_id('shared');
session_start();
$count = $_SESSION['count'] = ($_SESSION['count'] ?? 0) + 1;
session_write_close();
echo $count;
