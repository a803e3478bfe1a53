// Entry point of `skep agent`. If the first argument is a subcommand, it is sent to a running agent;
// otherwise an agent starts. Imports are lazy because loading the agent takes longer than running a
// subcommand.

export async function agentCommand(args: string[]): Promise<number> {
  return args[0]?.startsWith('-') === false
    ? await (await import('../commands/commands.ts')).runAgentCommands(args)
    : await (await import('./run.ts')).runAgent(args)
}
