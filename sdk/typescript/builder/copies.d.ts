/** Part of each build of a project that is not strict: it makes the values of tables read-only. */
interface RaftkvProject {
  copies: true;
}
