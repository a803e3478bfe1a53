// Spanish messages of the demo's controls.

import type { demoEn } from './demo-en.ts'

function subject(name: string, wasLeader: boolean): string {
  return wasLeader ? `La réplica líder, ${name},` : `La réplica ${name}`
}

export const demoEs: typeof demoEn = {
  title: 'Demostración',
  lost: 'No hay conexión con la demostración. Si la has detenido, ejecútala de nuevo y abre su nuevo enlace.',
  target: 'Objetivo',
  leader: 'Líder',
  theLeader: 'al líder',
  cause: { kill: 'Matar', partition: 'Aislar', freeze: 'Congelar' },
  recover: {
    kill: (name) => `Iniciar ${name}`,
    partition: (name) => `Reconectar ${name}`,
    freeze: (name) => `Reanudar ${name}`,
  },
  nothingToRecover: 'Recuperar',
  moreFaults: 'Más fallos',
  invitation: 'Mata al líder y mira qué se pierde.',
  explanation: 'Tres réplicas acuerdan cada alta de un par antes de responder.',
  happened: {
    kill: (name, wasLeader) => `${subject(name, wasLeader)} fue terminada.`,
    partition: (name, wasLeader) => `${subject(name, wasLeader)} fue aislada.`,
    freeze: (name, wasLeader) => `${subject(name, wasLeader)} fue congelada.`,
    exit: (name, wasLeader) => `${subject(name, wasLeader)} se ha detenido.`,
  },
  waiting: 'Las altas están esperando.',
  counting: 'Las altas funcionan. Contando pares.',
  noQuorum: 'No hay quórum.',
  needsSecondReplica: 'Las altas esperan a una segunda réplica.',
  nothingLost: 'No se perdió ningún par confirmado.',
  peersLost: (count) => `Pares confirmados perdidos: ${count}.`,
  catchingUp: (name) => `${name} se está poniendo al día.`,
  caughtUp: (name, time, entries) =>
    `${name} recuperó ${entries} ${entries === 1 ? 'entrada' : 'entradas'} del registro en ${time}.`,
  figures: ['Pausa de las altas', 'Líder después', 'Pares confirmados antes', 'Los mismos pares después'],
  shortFigures: ['Pausa', 'Líder', 'Pares antes', 'Después'],
  generated: (count) =>
    `${count} pares son generados y aparecen como «Skep load generator». Los agentes intercambian un archivo real.`,
  multicast: 'Los sidecars de multidifusión responden.',
  noMulticast: 'Los sidecars de multidifusión se han detenido.',
}
