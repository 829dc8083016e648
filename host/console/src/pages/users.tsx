/** The cluster's replicated users. The command line changes them. */

import { json } from "../api/http";
import { duration, moment } from "../lib/format";
import { useListing } from "../lib/hooks";
import { isAdmin } from "../model/session";
import { Await, Badge, Card, Empty, NeedsRole, Notice, Page } from "../ui/parts";
import { type Column, Table } from "../ui/table";
import { Text } from "../ui/text";

const RELOAD_MS = 5000;

interface Token {
  id: number;
  created_unix_ms: number;
  expires_unix_ms: number | null;
}

interface User {
  name: string;
  roles: {
    monitor: boolean;
    backup: boolean;
    admin: boolean;
    home: string | null;
    keyspaces: Record<string, { read: string[]; write: string[]; backup: boolean; admin: boolean }>;
  };
  certificates: string[];
  tokens: Token[];
}

interface UserList {
  users: User[];
  settings: { required: boolean; max_age_ms: number | null };
  may_be_stale: boolean;
}

function rolesOf({ roles }: User): string {
  const inKeyspaces = Object.entries(roles.keyspaces).flatMap(([keyspace, own]) =>
    [
      ...own.read.map((prefix) => `read ${JSON.stringify(prefix)}`),
      ...own.write.map((prefix) => `write ${JSON.stringify(prefix)}`),
      ...(["backup", "admin"] as const).filter((role) => own[role]),
    ].map((role) => `${role} in ${keyspace}`),
  );
  const inCluster = (["admin", "backup", "monitor"] as const).filter((role) => roles[role]);
  return [...inCluster, ...inKeyspaces, ...(roles.home ? [`home ${roles.home}`] : [])].join(", ");
}

function TokenLine({ id, created_unix_ms, expires_unix_ms: ends, now }: Token & { now: number }) {
  return (
    <div>
      token {id} {ends && ends <= now ? <Badge tone="warn">expired</Badge> : null}
      <small class="muted">
        made {moment(created_unix_ms)}, {ends ? `valid until ${moment(ends)}` : "never expires"}
      </small>
    </div>
  );
}

const COLUMNS: Column<User>[] = [
  { title: "User", cell: ({ name }) => <Text of={name} />, sort: ({ name }) => name },
  { title: "Roles", kind: "wide", cell: (user) => <Text of={rolesOf(user)} limit={1000} /> },
  {
    title: "Tokens",
    cell: ({ tokens }) => tokens.map((token) => <TokenLine key={token.id} {...token} now={Date.now()} />),
  },
  { title: "Certificates", cell: ({ certificates }) => <Text of={certificates.join(", ")} /> },
];

export function Users() {
  return (
    <Page title="Users" about="The users that the cluster replicates. Users in the nodes' files are not listed.">
      {isAdmin() ? <List /> : <NeedsRole role="admin" what="This page" />}
    </Page>
  );
}

function List() {
  const list = useListing("users", (signal) => json<UserList>("admin/user", { signal }), { everyMs: RELOAD_MS });
  const empty = (
    <Empty title="No replicated users">
      Add one with <code>raft-kv-client user add</code>, or those of a file with <code>user import</code>.
    </Empty>
  );
  return (
    <Await on={list}>
      {({ users, settings: { required, max_age_ms }, may_be_stale }) => (
        <>
          {may_be_stale && <Notice tone="warn">This is the node's own copy, which may lack changes.</Notice>}
          <Notice tone={required ? "good" : "warn"}>
            {required
              ? "Every node requires authentication."
              : "Authentication is not required: a node without a file of users serves anyone."}
            {max_age_ms ? ` A node refuses these users once its copy may be ${duration(max_age_ms)} old.` : ""}
          </Notice>
          <Card title="Replicated users">
            <Table rows={users} columns={COLUMNS} keyOf={({ name }) => name} sortedBy="User" empty={empty} />
          </Card>
        </>
      )}
    </Await>
  );
}
