// Checks requests against the `buf.validate.field` rules in the schema, and reports violations exactly as
// protovalidate does. It supports only the rules that the schema uses, and throws on any other. The
// protovalidate runtime is not used because its CEL and RE2 engines take most of a second to start.

import {
  create,
  type DescField,
  type DescMessage,
  getOption,
  hasOption,
  type Message,
} from '@bufbuild/protobuf'
import { reflect } from '@bufbuild/protobuf/reflect'
import {
  type FieldPathElement,
  FieldPathElementSchema,
  type FieldRules,
  FieldRulesSchema,
  field as fieldRulesOption,
  message as messageRulesOption,
  type Violation,
  ViolationSchema,
} from '@bufbuild/protovalidate/gen/buf/validate/validate_pb.js'

/** Returns the violations of a message, in field order. A valid message has none. */
export type Validator = (message: Message) => Violation[]

type Rule = {
  readonly id: string
  readonly message: string
  /** Location of the rule within `FieldRules`. */
  readonly path: readonly FieldPathElement[]
  readonly accepts: (value: never) => boolean
}
type RuleOfLimit = (limit: number, field: DescField) => readonly [message: string, accepts: Rule['accepts']]

const atMost: RuleOfLimit = (n) => [`must be less than or equal to ${n}`, (value: number) => value <= n]
const atLeast: RuleOfLimit = (n) => [`must be greater than or equal to ${n}`, (value: number) => value >= n]

/** The supported standard rules, by ID. */
const STANDARD_RULES: Readonly<Record<string, RuleOfLimit>> = {
  'bytes.len': (n) => [`must be ${n} bytes`, (value: Uint8Array) => value.length === n],
  'bytes.min_len': (n) => [`must be at least ${n} bytes`, (value: Uint8Array) => value.length >= n],
  'bytes.max_len': (n) => [`must be at most ${n} bytes`, (value: Uint8Array) => value.length <= n],
  'string.min_bytes': (n) => [`must be at least ${n} bytes`, (text: string) => Buffer.byteLength(text) >= n],
  'string.max_bytes': (n) => [`must be at most ${n} bytes`, (text: string) => Buffer.byteLength(text) <= n],
  'uint32.lte': atMost,
  'uint32.gte': atLeast,
  'uint64.lte': atMost,
  'uint64.gte': atLeast,
  'enum.defined_only': (enabled, field) => [
    'value must be one of the defined enum values',
    (value: number) => !enabled || field.enum!.value[value] !== undefined,
  ],
  'repeated.min_items': (n) => [`must contain at least ${n} item(s)`, (list: unknown[]) => list.length >= n],
  'repeated.max_items': (n) => [
    `must contain no more than ${n} item(s)`,
    (list: unknown[]) => list.length <= n,
  ],
}

/** The equivalent of each CEL expression in the schema, by rule ID. */
const CEL_RULES: Readonly<Record<string, Rule['accepts']>> = {
  'name.plain': (text: string) => !/[\p{Cc}\p{Cs}\u2028-\u202E\u2066-\u2069]/u.test(text),
}

/** Returns the validator of a message type. Throws if the type has a rule that is not supported. */
export function compileValidator(schema: DescMessage): Validator {
  if (hasOption(schema, messageRulesOption)) throw unsupportedRuleError('message', schema)
  const fields = schema.fields.flatMap((field) => {
    if (field.message !== undefined && hasRules(field.message)) throw unsupportedRuleError('nested', field)
    if (!hasOption(field, fieldRulesOption)) return []
    const options = getOption(field, fieldRulesOption)
    const items = options.type.case === 'repeated' ? options.type.value.items : undefined
    const { repeated } = FieldRulesSchema.field
    const itemsPath = [pathElement(repeated), pathElement(repeated.message!.field.items!)]
    const itemRules = items === undefined ? [] : compileRules(field, items, itemsPath)
    return [{ field, rules: compileRules(field, options, []), itemRules }]
  })
  return (message) => {
    const violations: Violation[] = []
    for (const { field, rules, itemRules } of fields) {
      const values = message as unknown as Record<string, never>
      const value = values[field.localName]
      // Rules do not apply to an optional field that is absent.
      if (value === undefined) continue
      for (const rule of rules) if (!rule.accepts(value)) violations.push(violationOf(rule, field))
      if (itemRules.length === 0) continue
      for (const [index, item] of (value as never[]).entries())
        for (const rule of itemRules)
          if (!rule.accepts(item)) violations.push(violationOf(rule, field, index))
    }
    return violations
  }
}

/** Formats a violation as `info_hashes[1]: must be 20 bytes [bytes.len]`. */
export function formatViolation({ field, message, ruleId }: Violation): string {
  const { fieldName, subscript } = field!.elements[0]!
  return `${fieldName}${subscript.case === 'index' ? `[${subscript.value}]` : ''}: ${message} [${ruleId}]`
}

function compileRules(field: DescField, options: FieldRules, prefix: readonly FieldPathElement[]): Rule[] {
  if (field.oneof !== undefined) throw unsupportedRuleError('oneof', field)
  const reflected = reflect(FieldRulesSchema, options)
  return FieldRulesSchema.fields
    .filter((group) => reflected.isSet(group))
    .flatMap((group): Rule[] => {
      if (group.name === 'cel')
        return options.cel.map(({ id, message }, index) => {
          const accepts = CEL_RULES[id]
          if (accepts === undefined) throw unsupportedRuleError(id, field)
          return { id, message, accepts, path: [...prefix, pathElement(group, index)] }
        })
      if (group.fieldKind !== 'message') throw unsupportedRuleError(group.name, field)
      const limits = reflected.get(group)
      const rules = limits.fields
        .filter((limit) => limits.isSet(limit) && limit.name !== 'items')
        .map((limit): Rule => {
          const id = `${group.name}.${limit.name}`
          if (STANDARD_RULES[id] === undefined) throw unsupportedRuleError(id, field)
          const [message, accepts] = STANDARD_RULES[id](Number(limits.get(limit)), field)
          return { id, message, accepts, path: [...prefix, pathElement(group), pathElement(limit)] }
        })
      return mergeBounds(rules)
    })
}

/** Replaces a lower and an upper bound with one rule for the range. */
function mergeBounds(rules: Rule[]): Rule[] {
  const [lower, upper] = ['.gte', '.lte'].map((suffix) => rules.find(({ id }) => id.endsWith(suffix)))
  if (lower === undefined || upper === undefined) return rules
  const message = `${lower.message} and ${upper.message.replace('must be ', '')}`
  const accepts = (value: never): boolean => lower.accepts(value) && upper.accepts(value)
  return [{ id: `${lower.id}_lte`, message, accepts, path: lower.path }]
}

function hasRules(schema: DescMessage): boolean {
  return (
    hasOption(schema, messageRulesOption) || schema.fields.some((field) => hasOption(field, fieldRulesOption))
  )
}

function pathElement(field: DescField, index?: number): FieldPathElement {
  return create(FieldPathElementSchema, {
    fieldNumber: field.number,
    fieldName: field.name,
    fieldType: field.proto.type,
    ...(index === undefined ? {} : { subscript: { case: 'index', value: BigInt(index) } }),
  })
}

function violationOf({ id, message, path }: Rule, field: DescField, index?: number): Violation {
  return create(ViolationSchema, {
    ruleId: id,
    message,
    forKey: false,
    field: { elements: [pathElement(field, index)] },
    rule: { elements: [...path] },
  })
}

function unsupportedRuleError(rule: string, where: DescField | DescMessage): Error {
  return new Error(`the validation rule "${rule}" of ${where} is not supported; add it to rpc/validation.ts`)
}
