"""The application that runs in the pods of `test_sql_pods.py`.

    python -m model_tests.sql.pods producer|worker

LYCHGATE_SQL_URL names the database. Each pod reports on its standard output what has happened, in
lines such as `began 17`, where 17 is the number of a task.
"""

from __future__ import annotations

import itertools
import os
import sys
import time

from lychgate import Queue, Sql, SqlError, current, task


def is_doomed(number: int) -> bool:
    """Return True if the task with this number fails for good."""
    return number % 10 == 0


def report(event: str, number: int) -> None:
    os.write(1, f"{event} {number}\n".encode())  # The threads cannot mix the parts of one write.


@task(name="job", max_retries=1)
def job(number: int) -> None:
    """Fail for good, fail once, take long, or just succeed, as the last digit decides."""
    report("began", number)
    run = current()
    assert run is not None

    fails_once = number % 10 == 5 and run.attempt == 1
    if fails_once or is_doomed(number):
        raise ValueError(f"task {number} fails on purpose")

    if number % 10 in (1, 4, 7):
        report("slow", number)
        time.sleep(5)
    report("succeeded", number)


def produce(queue: Queue) -> None:
    """Enqueue five tasks a second, of which every third is delayed."""
    for number in itertools.count():
        delay = 2.0 if number % 3 == 0 else None
        try:
            queue.options(delay=delay).enqueue(job, number)
        except SqlError as error:
            print(error, file=sys.stderr)
        else:
            report("acknowledged", number)
        time.sleep(0.2)


def main(role: str) -> None:
    # With the default options, each fault would take minutes.
    backend = Sql(os.environ["LYCHGATE_SQL_URL"], heartbeat_interval=3, stale_threshold=9)
    with Queue(backend) as queue:
        if role == "producer":
            produce(queue)
        else:
            queue.run()


if __name__ == "__main__":
    main(sys.argv[1])
