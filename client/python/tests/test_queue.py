import asyncio
import sys
import threading
from contextlib import suppress
from queue import SimpleQueue

import pytest
from harness import PATIENCE, refusal

from raftkv import AsyncClient, Error, InvalidArgument, MessageLost, PermissionDenied

both_modules = pytest.mark.parametrize("keyspace", ["jobs", "released-jobs"])


@pytest.fixture
def keyspace():
    return "jobs"


@pytest.fixture
def queue(db, keyspace, request):
    return db.keyspace(keyspace).queue(request.node.name)


@pytest.fixture
def proxied(connect, proxy, request):
    return connect(proxy.address, timeout=2).keyspace("jobs").queue(request.node.name)


@both_modules
def test_a_receive_waits_and_only_the_latest_delivery_counts(queue):
    assert queue.receive() == queue.receive(wait=0.05) == []
    sent = queue.send("é", delay=0.1)
    (first,) = queue.receive(max=32, visibility=0.1, wait=PATIENCE)
    (second,) = queue.receive(visibility=PATIENCE, wait=PATIENCE)
    assert (second.id, second.body, second.delivery) == (sent, "é", 2)
    assert (first.held, second.held) == (False, True)
    with pytest.raises(MessageLost):
        first.ack()
    second.ack()
    assert queue.status().messages == 0


@both_modules
def test_handlers_are_bounded_keep_their_messages_and_finish_at_a_stop(queue):
    began, finish = SimpleQueue(), threading.Event()
    for body in "abc":
        queue.send(body)

    def handle(message):
        began.put(message)
        finish.wait(PATIENCE)
        consumer.stop()

    with queue.consume(handle, concurrency=2, visibility=2) as consumer:
        running = [began.get(timeout=PATIENCE) for _ in "ab"]
        (third,) = queue.receive(visibility=PATIENCE)
        assert (third.body, third.delivery) == ("c", 1)
        assert queue.receive(wait=2.1) == []
        assert all(message.held for message in running)
        third.release()
        finish.set()
    assert queue.status().messages == 1


def test_a_failure_gives_the_message_back_with_a_growing_delay(queue):
    errors = SimpleQueue()
    queue.send("a")
    queue.receive()[0].release()
    with queue.consume(sys.exit, backoff=100, on_error=lambda error, _: errors.put(error)):
        assert "SystemExit" in str(errors.get(timeout=PATIENCE))
    assert 100 < queue.status().next_in <= 200


def test_poison_becomes_dead_letters_which_are_redriven_or_dropped(queue):
    queue.configure(max_deliveries=2)
    failed, ids = SimpleQueue(), [queue.send(str(number)) for number in range(34)]
    with queue.consume(int, concurrency=8, backoff=0, on_error=lambda _, one: failed.put(one.last)):
        assert sum(failed.get(timeout=PATIENCE) for _ in 2 * ids) == 34
    assert queue.receive() == []
    assert sorted(letter.id for letter in queue.dead_letters()) == ids
    assert [queue.drop_dead(ids[0]), queue.redrive(ids[1]), queue.redrive()] == [1, 1, 32]
    assert [queue.purge(), queue.drop_dead(), queue.status().messages] == [33, 0, 0]


def test_a_consumer_does_not_poll_and_lasts_through_an_outage(queue, proxied, proxy):
    seen, requests = SimpleQueue(), []
    proxy.on_request = requests.append

    def handle(message):
        if message.body == "cut" and message.delivery == 1:
            proxy.on_answer = lambda *_: None
            seen.put(message.wait_lost(PATIENCE))
        elif message.body == "after":
            seen.put("after")

    with proxied.consume(handle, concurrency=2, visibility=2):
        assert queue.receive(wait=0.5) == []
        assert b"".join(requests).count(b" HTTP/1.1") <= 5
        queue.send("cut")
        assert seen.get(timeout=PATIENCE) is True
        proxy.on_answer = lambda _, data: data
        queue.send("after")
        assert seen.get(timeout=PATIENCE) == "after"


def test_only_a_lasting_refusal_ends_a_consumer(proxied, proxy):
    answers = [(403, "permission_denied"), (410, "answer_not_kept"), (507, "quota_exceeded")]
    proxy.on_answer = lambda sent, data: refusal(*answers[-1]) if b"/apply/" in sent else data
    with pytest.raises(PermissionDenied):
        proxied.consume(print, on_error=lambda *_: answers.pop()).wait()
    assert not answers


@pytest.mark.parametrize("ending", ["stop", "close", "purge"])
def test_an_asyncio_handler_learns_that_its_message_is_lost(cluster, ending):
    async def main():
        async with AsyncClient(cluster.endpoints, timeout=PATIENCE) as db:
            queue, seen = db.keyspace("jobs").queue(ending), asyncio.Queue()

            async def handle(message):
                seen.put_nowait(message)
                await message.wait_lost()

            await queue.send("a")
            consumer = await queue.consume(handle, visibility=2, on_error=lambda e, _: seen.put(e))
            message = await seen.get()
            if ending == "purge":
                await queue.purge()
                assert isinstance(await seen.get(), MessageLost)
            await (db.close() if ending == "close" else consumer.stop(0))
            await consumer.wait()
            assert not message.held

    asyncio.run(main())


@pytest.mark.parametrize("reason", ["failed-release", "seen-loss", "caught-cancellation"])
def test_a_return_from_unfinished_work_keeps_the_message(queue, cluster, reason, request):
    async def main():
        began = asyncio.Event()

        async def handle(message):
            await consumer.stop()
            began.set()
            with suppress(TimeoutError, asyncio.CancelledError):
                if reason == "failed-release":
                    async with asyncio.timeout(0):
                        await message.release()
                elif reason == "seen-loss":
                    await message.extend(0)
                    await message.wait_lost()
                else:
                    await asyncio.Future()

        async with AsyncClient(cluster.endpoints, timeout=PATIENCE) as db:
            consumer = await db.keyspace("jobs").queue(request.node.name).consume(handle)
            await began.wait()
            await consumer.stop(0 if reason == "caught-cancellation" else None)

    queue.send("a")
    asyncio.run(main())
    assert queue.status().messages == 1


def test_a_receiver_waits_for_no_slow_or_cancelled_write(proxy):
    async def main():
        async with AsyncClient(proxy.address, timeout=10 * PATIENCE) as db:
            queue, stuck = db.keyspace("jobs").queue("stuck"), []
            await queue.send("a")
            (message,) = await queue.receive(visibility=PATIENCE)
            proxy.on_answer = lambda sent, data: b"" if b": 777000" in sent else data
            for call in queue.send("b", delay=777), queue.send("c", delay=777), message.extend(777):
                seen = proxy.sees(b": 777000")
                stuck.append(asyncio.create_task(call))
                await asyncio.to_thread(seen.wait, PATIENCE)
            for task in stuck[1:]:
                task.cancel()
            async with asyncio.timeout(PATIENCE):
                await message.extend(PATIENCE)
                await message.ack()
                assert await queue.receive() == []
            assert stuck[0].cancel()

    asyncio.run(main())


def test_mistakes_are_named(db, queue):
    for kind, text, call in [
        (InvalidArgument, "body", lambda: queue.send({})),
        (InvalidArgument, "max", lambda: queue.receive(max=33)),
        (InvalidArgument, "concurrency", lambda: queue.consume(print, concurrency=0)),
        (InvalidArgument, "AsyncClient", lambda: queue.consume(asyncio.sleep)),
        (Error, "plugin queue", lambda: db.queue("a").send("a")),
        (Error, "plugin queue", lambda: db.keyspace("locks").queue("a").consume(print)),
        (Error, "0.1.3", db.keyspace("released-jobs").queue("a").purge),
    ]:
        with pytest.raises(kind, match=text):
            call()
