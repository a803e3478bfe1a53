# Used by `npm run generate -- proto`. The output is JavaScript with declarations, because generated TypeScript has
# enums, which Node.js cannot strip.
version: v2
clean: true
plugins:
  - local: protoc-gen-es
    out: gen
    opt:
      - target=js+dts
      - import_extension=js
      # The web UI uses the JSON form, with only its types.
      - json_types=true
      # The protovalidate package ships its own generated code.
      - rewrite_imports=./buf/validate/*_pb.js:@bufbuild/protovalidate/gen
