"""Runs the steps of a scenario through the stubs of a client. README.md describes the format."""

import json
import os
import sys

import grpc
from grpc_status import rpc_status

TIMEOUT_SECONDS = 60


def resolve(value, saved):
    """Replaces the placeholders in a part of a step."""
    if isinstance(value, list):
        return [resolve(item, saved) for item in value]
    if not isinstance(value, dict):
        return value
    if "$saved" in value:
        return saved[value["$saved"]] + value.get("plus", 0)
    if "$repeat" in value:
        return value["$repeat"] * value["times"]
    return {name: resolve(item, saved) for name, item in value.items()}


def arguments(descriptor, fields):
    """Turns the fields of a step into the arguments of a message's constructor."""

    def convert(field, value):
        if isinstance(value, list):
            return [convert(field, item) for item in value]
        if field.message_type:
            return arguments(field.message_type, value)
        return value.encode() if field.type == field.TYPE_BYTES else value

    return {name: convert(descriptor.fields_by_name[name], value) for name, value in fields.items()}


def plain(message):
    """Turns a message into the form in which steps are written."""

    def convert(field, value):
        if field.message_type:
            return plain(value)
        if field.enum_type:
            return field.enum_type.values_by_number[value].name
        return value.decode(errors="replace") if field.type == field.TYPE_BYTES else value

    fields = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.message_type and field.message_type.GetOptions().map_entry:
            fields[field.name] = dict(value)
        elif field.is_repeated:
            fields[field.name] = [convert(field, item) for item in value]
        elif not field.has_presence or message.HasField(field.name):
            fields[field.name] = convert(field, value)
    return fields


def matches(expected, actual):
    if isinstance(expected, dict):
        return all(name in actual and matches(item, actual[name]) for name, item in expected.items())
    if isinstance(expected, list):
        return len(expected) == len(actual) and all(map(matches, expected, actual))
    return expected == actual


def call(client, step):
    """Makes a step's call, and returns its response or its error."""
    method, invoke = client.method(*step["call"].split("/"))
    request_class = client.message_class(method.input_type.full_name)

    def build(fields):
        return request_class(**arguments(method.input_type, fields))

    request = map(build, step["request"]) if method.client_streaming else build(step["request"])
    metadata = list(step.get("metadata", {}).items())
    try:
        answer = invoke(request, timeout=TIMEOUT_SECONDS, metadata=metadata)
        if method.server_streaming:
            return {"response": sorted(map(plain, answer), key=lambda one: one.get("tag", 0))}
        return {"response": plain(answer)}
    except grpc.RpcError as error:
        detail = client.message_class("raftkv.v1.ErrorDetail")()
        status = rpc_status.from_call(error)
        if status:
            status.details[0].Unpack(detail)
        code, message = error.code().name, error.details()
        return {"error": {"code": code, "message": message, "detail": plain(detail)}}


def main(client_class):
    address, scenario = sys.argv[1:]
    with open(scenario, encoding="utf-8") as file:
        steps = json.load(file)
    # Values can be longer than the 4 MiB that gRPC receives by default.
    options = [("grpc.max_receive_message_length", 72 << 20), ("grpc.enable_http_proxy", 0)]
    saved, failures = {}, 0
    compression = grpc.Compression[os.environ.get("COMPRESSION", "NoCompression")]
    with grpc.insecure_channel(address, options, compression) as channel:
        client = client_class(channel)
        for step in steps:
            step = resolve(step, saved)
            outcome = call(client, step)
            kind = "error" if "error" in step else "response"
            if not matches({kind: step[kind]}, outcome):
                print(f"FAILED {step['name']}: {str(outcome)[:1000]}")
                failures += 1
                continue
            for name, field in step.get("save", {}).items():
                saved[name] = outcome["response"][field]
            print(f"ok {step['name']}")
    sys.exit(1 if failures else 0)
