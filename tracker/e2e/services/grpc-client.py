"""Tests the tracker API from Python, with grpcio and stubs generated from the schema.

usage: grpc-client.py STUBS HOST:PORT TOKEN
STUBS is the folder of the generated modules. Prints one JSON line per step, with its name and its failure or null.
"""
import json
import sys

sys.path.insert(0, sys.argv[1])

import grpc
from google.protobuf.message import DecodeError
from grpc_status import rpc_status
from buf.validate import validate_pb2
from skep.tracker.v1 import tracker_pb2 as pb
from skep.tracker.v1 import tracker_pb2_grpc

NUMBER = 90
HASH = bytes([NUMBER] * 20)
channel = grpc.insecure_channel(sys.argv[2])
tracker = tracker_pb2_grpc.TrackerStub(channel)
READING = (("authorization", "Bearer " + sys.argv[3]),)


def same(got, wanted):
    if got != wanted:
        raise AssertionError(f"{got!r} instead of {wanted!r}")


def refused(call):
    try:
        call()
    except grpc.RpcError as error:
        return error
    raise AssertionError("no error")


def publication(name):
    return pb.PublishRequest(info_hash=HASH, name=name, size_bytes=5 * 10**9, peer_id=bytes([1] * 20), port=9001)


def publishes():
    first = tracker.Publish(publication("by grpcio"))
    same((first.publication.name, first.publication.size_bytes, first.known, first.seeders), ("by grpcio", 5 * 10**9, False, 1))
    second = tracker.Publish(publication("another name"))
    same((second.publication.name, second.known), ("by grpcio", True))


def announces():
    who = dict(info_hash=HASH, peer_id=bytes([2] * 20), port=9002)
    started = tracker.Announce(pb.AnnounceRequest(**who, left_bytes=7, event=pb.AnnounceRequest.started))
    same([(peer.address, peer.port) for peer in started.peers], [("127.0.0.1", 9001)])
    tracker.Announce(pb.AnnounceRequest(**who, left_bytes=0, event=pb.AnnounceRequest.completed))
    told = tracker.Scrape(pb.ScrapeRequest(info_hashes=[HASH, bytes(20)]))
    same([(s.seeders, s.leechers, s.completed) for s in told.swarms], [(2, 0, 1), (0, 0, 0)])


def gets_the_invalid_field():
    error = refused(lambda: tracker.Announce(pb.AnnounceRequest(info_hash=b"short", peer_id=bytes(20), port=1)))
    same(error.code(), grpc.StatusCode.INVALID_ARGUMENT)
    violations = validate_pb2.Violations()
    rpc_status.from_call(error).details[0].Unpack(violations)
    same([v.field.elements[0].field_name for v in violations.violations], ["info_hash"])


def lists():
    same(refused(lambda: tracker.ListSwarms(pb.ListSwarmsRequest())).code(), grpc.StatusCode.UNAUTHENTICATED)
    told = tracker.ListSwarms(pb.ListSwarmsRequest(filter="GRPCIO"), metadata=READING)
    same([(s.info_hash, s.publication.name) for s in told.swarms], [(HASH, "by grpcio")])


def watches():
    request = pb.WatchSwarmsRequest(info_hashes=[HASH], peers=True, period_ms=100)
    stream = tracker.WatchSwarms(request, metadata=READING)
    first = next(stream)
    same((first.reset, first.swarms[0].seeders, len(first.peers[0].peers)), (True, 2, 2))
    tracker.Announce(pb.AnnounceRequest(info_hash=HASH, peer_id=bytes([2] * 20), port=9002, event=pb.AnnounceRequest.stopped))
    second = next(stream)
    same((second.reset, second.swarms[0].seeders, len(second.peers[0].peers)), (False, 1, 1))
    stream.cancel()


def respects_its_deadline():
    request = pb.WatchSwarmsRequest(filter="nobody has this")
    error = refused(lambda: list(tracker.WatchSwarms(request, metadata=READING, timeout=0.3)))
    same(error.code(), grpc.StatusCode.DEADLINE_EXCEEDED)


for step in (publishes, announces, gets_the_invalid_field, lists, watches, respects_its_deadline):
    try:
        step()
        failure = None
    except (AssertionError, grpc.RpcError, DecodeError, StopIteration, IndexError) as error:
        failure = f"{type(error).__name__}: {error}"
    print(json.dumps({"name": step.__name__.replace("_", " "), "failure": failure}), flush=True)
