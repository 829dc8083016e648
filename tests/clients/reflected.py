"""A client without .proto files: the node's reflection service describes the methods."""

from google.protobuf import descriptor_pool, message_factory
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)

import scenario


class ReflectedClient:
    def __init__(self, channel):
        self.channel = channel
        self.pool = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(channel))

    def message_class(self, name):
        return message_factory.GetMessageClass(self.pool.FindMessageTypeByName(name))

    def method(self, service, name):
        method = self.pool.FindServiceByName(f"raftkv.v1.{service}").methods_by_name[name]
        sends = "stream" if method.client_streaming else "unary"
        receives = "stream" if method.server_streaming else "unary"
        invoke = getattr(self.channel, f"{sends}_{receives}")(
            f"/raftkv.v1.{service}/{name}",
            request_serializer=lambda request: request.SerializeToString(),
            response_deserializer=self.message_class(method.output_type.full_name).FromString,
        )
        return method, invoke


if __name__ == "__main__":
    scenario.main(ReflectedClient)
