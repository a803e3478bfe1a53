version: v2
lint:
  use: [STANDARD]
  # Lowercase enum aliases let JSON spell an event as BEP 3 does.
  except: [SERVICE_SUFFIX, ENUM_NO_ALLOW_ALIAS, ENUM_VALUE_PREFIX, ENUM_VALUE_UPPER_SNAKE_CASE, ENUM_ZERO_VALUE_SUFFIX]
  # A copy of protovalidate's rules, which only buf reads, and the services that the kubelet defines.
  ignore: [buf, kubelet]
  rpc_allow_google_protobuf_empty_requests: false
breaking:
  use: [WIRE_JSON]
