"""Usage: client.py NAME HOST PORT. See e2e/redis/database_test.go."""
import sys

import redis

client = redis.Redis(sys.argv[2], int(sys.argv[3]), db=1)


def run(line):
    commands = [command.split() for command in line.split("; ")]
    try:
        if len(commands) == 1:
            client.execute_command(*commands[0])
        else:
            transaction = client.pipeline()
            for command in commands:
                transaction.execute_command(*command)
            transaction.execute()
        return "ok"
    except redis.RedisError as e:
        return f"error {str(e)[-300:]}"


for line in sys.stdin:
    lines = ["set burst 1"] * 300 if line == "burst\n" else [line]
    print([run(line) for line in lines][-1], flush=True)
