"""A client made of the stubs that protoc generates. They have to be on the PYTHONPATH."""

from google.protobuf import descriptor_pool, message_factory
from raftkv.v1 import admin_pb2_grpc, kv_pb2_grpc, state_machine_pb2_grpc

import scenario


class GeneratedClient:
    def __init__(self, channel):
        self.pool = descriptor_pool.Default()
        self.stubs = {
            "Admin": admin_pb2_grpc.AdminStub(channel),
            "Kv": kv_pb2_grpc.KvStub(channel),
            "StateMachine": state_machine_pb2_grpc.StateMachineStub(channel),
        }

    def message_class(self, name):
        return message_factory.GetMessageClass(self.pool.FindMessageTypeByName(name))

    def method(self, service, name):
        method = self.pool.FindServiceByName(f"raftkv.v1.{service}").methods_by_name[name]
        return method, getattr(self.stubs[service], name)


if __name__ == "__main__":
    scenario.main(GeneratedClient)
