"""Calls the plugin of tests/tests/tools/typescript/grpc.rs, in the folder with its two versions."""

import importlib
import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc import StatusCode
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)
from grpc_status import rpc_status

PROGRAMS, ROOT, READER, OTHER = sys.argv[1:]
NODES = os.environ["RAFT_KV_ENDPOINTS"].replace("http://", "").split(",")
TILL = "raftkv.ks.my.till.Till"


class User(grpc.UnaryUnaryClientInterceptor, grpc.StreamStreamClientInterceptor):
    def __init__(self, token):
        self.token = token

    def intercept_unary_unary(self, go_on, details, request):
        metadata = [*(details.metadata or []), ("authorization", f"Bearer {self.token}")]
        return go_on(details._replace(metadata=metadata, timeout=60), request)

    intercept_stream_stream = intercept_unary_unary


def channel(token, node=0):
    plain = grpc.insecure_channel(NODES[node], [("grpc.enable_http_proxy", 0)])
    return grpc.intercept_channel(plain, User(token))


def run(program, words):
    done = subprocess.run([program, *words.split()], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done
    return done.stdout + done.stderr


def fails(code, words, call, request, **options):
    try:
        call(request, **options)
    except grpc.RpcError as error:
        assert error.code() == code and words in error.details(), error
        assert rpc_status.from_call(error).details, error
    else:
        raise AssertionError(f"no {code} for {words}")


def messages(file):
    proto = descriptor_pb2.FileDescriptorProto.FromString(file.serialized_pb)
    return {m.name: [(f.name, f.number, f.type) for f in m.field] for m in proto.message_type}


def reflected(node):
    pool = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(channel(ROOT, node)))
    return pool.FindServiceByName(TILL).file


run(sys.executable, "-m grpc_tools.protoc -I. --python_out=. --grpc_python_out=. old.proto")
sys.path.insert(0, ".")
old, stubs = map(importlib.import_module, ["old_pb2", "old_pb2_grpc"])
tills = [stubs.TillStub(channel(ROOT, node)) for node in range(3)]
till = tills[0]

# Types, and errors.
assert till.Add(old.AddRequest(key="k", amount=0)).result == 0
for tags in [[], ["ü"] * 5000]:
    order = {"payment": {"card": {"digits": "42"}}, "tags": tags, "extra_json": '{"a":[1]}'}
    request = old.EchoRequest(key="k", order={"size": "ORDER_SIZE_LARGE", **order}, stale=True)
    assert till.Echo(request).result == request.order
assert till.Echo(request, compression=grpc.Compression.Gzip).result == request.order
named = stubs.StockStub(channel(ROOT)).Name(old.StockNameRequest(key="k", key_2="tea"))
assert named.result == "tea"
fails(StatusCode.ALREADY_EXISTS, "no refunds", till.Add, old.AddRequest(key="k", amount=-1))
fails(StatusCode.INVALID_ARGUMENT, "amount", till.Add, old.AddRequest(key="k"))
fails(StatusCode.INVALID_ARGUMENT, "amount", till.Add, old.AddRequest(key="k", amount=2**53 + 1))
fails(StatusCode.INVALID_ARGUMENT, "key", till.Add, old.AddRequest(amount=1))
long = old.EchoRequest(key="k", order={"tags": ["\0" * (2 << 20)]})
fails(StatusCode.INVALID_ARGUMENT, "too large", till.Echo, long)
for path, code, words in [
    (f"/{TILL}/Twice", StatusCode.UNIMPLEMENTED, "Till/Twice"),
    ("/raftkv.ks.Till/Add", StatusCode.UNIMPLEMENTED, "reflection"),
    ("/raftkv.ks.none.Till/Add", StatusCode.NOT_FOUND, "no keyspace none"),
    ("/raftkv.ks.default.Till/Add", StatusCode.FAILED_PRECONDITION, "kv"),
]:
    fails(code, words, channel(ROOT).unary_unary(path), b"\n\x01k")

# Roles, and a second tenant.
one, total = old.AddRequest(key="k", amount=1), old.TotalRequest(key="k")
reader, other, nobody = (stubs.TillStub(channel(token)) for token in [READER, OTHER, "wrong"])
assert other.Add(one, metadata=[("raftkv-keyspace", "b")]).result == 1
assert reader.Total(total).result == 0
fails(StatusCode.PERMISSION_DENIED, "reader", reader.Add, one)
fails(StatusCode.PERMISSION_DENIED, "other", other.Total, total)
fails(StatusCode.UNAUTHENTICATED, "", nobody.Total, total)
view = ProtoReflectionDescriptorDatabase(channel(OTHER))
assert [name for name in view.get_services() if "Till" in name] == ["raftkv.ks.b.Till"]
for name in view.get_services():
    view.FindFileContainingSymbol(name)
for name in [TILL, "raftkv.ks.none.Till"]:
    fails(StatusCode.PERMISSION_DENIED, "other", view.FindFileContainingSymbol, name)
assert all(messages(reflected(node)) == messages(old.DESCRIPTOR) for node in range(3))


def while_adding(program, words):
    """Each addition is sent to two nodes, and has to count once."""
    count = till.Total(total).result
    with ThreadPoolExecutor() as pool:
        command, left = pool.submit(run, f"{PROGRAMS}/{program}", words), 3
        while left:
            count, left = count + 1, left - command.done()
            for stub in [tills[count % 3], till]:
                assert stub.Add(one, metadata=[("idempotency-key", str(count))]).result == count
        return command.result()


said = while_adding("raft-kv-plugin", "deploy new.wasm --canary-time 1s")
assert "in gRPC, AddResponse.result has another type" in said, said

run(sys.executable, "-m grpc_tools.protoc -I. --descriptor_set_out=new.set new.proto")
with open("new.set", "rb") as file:
    new = message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(file.read()).file)
twice = channel(ROOT).unary_unary(
    f"/{TILL}/Twice", response_deserializer=new["raftkv.ks.my.till.TwiceResponse"].FromString
)
once = [("idempotency-key", "twice")]
doubled = twice(b"\n\x01k", metadata=once).result
assert doubled == till.Total(total).result
fails(StatusCode.INVALID_ARGUMENT, "idempotency-key", till.Add, one, metadata=once)
assert "TwiceRequest" in messages(reflected(0))

while_adding("raft-kv-client", "--keyspace my-till plugin rollback my-till")
assert twice(b"\n\x01k", metadata=once).result == doubled
fails(StatusCode.NOT_FOUND, "twice", twice, b"\n\x01k")
noted = new["raftkv.ks.my.till.AddRequest"](key="k", amount=1, note="x").SerializeToString()
fails(StatusCode.INVALID_ARGUMENT, "note", channel(ROOT).unary_unary(f"/{TILL}/Add"), noted)
as_json = run(f"{PROGRAMS}/raft-kv-client", "--keyspace my-till object call k total")
assert json.loads(as_json) == till.Total(total).result
